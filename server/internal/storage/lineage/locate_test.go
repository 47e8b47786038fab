package lineage

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func describeSource(s Source) string {
	text := "new"
	switch {
	case s.Err != nil:
		text = strings.TrimSpace("waits " + s.Volume.GetState().GetId())
	case s.Volume != nil:
		text = s.Volume.GetState().GetId()
	}
	if s.Abandoned != nil {
		text += " instead of " + s.Abandoned.GetState().GetId()
	}
	if s.Err != nil {
		text += ": " + problem.From(s.Err).Reason
	}
	if s.EmptyReason != "" {
		text += ": " + s.EmptyReason
	}
	return shortIDs(text)
}

func TestLocate(t *testing.T) {
	const (
		waitsForNode = "waits a: the disks are on node n1, which is down"
		givenUp      = "new instead of a: node n1 is down; the old disks go to the recycle bin when it returns"
		tooOld       = "waits: the disks are on node n1, whose agent is too old to move them"
		noReport     = "waits: no node reports the current disks of allocation "
	)
	lostAfter := func(d time.Duration, replace bool) func(*berthv1.Group) {
		return func(g *berthv1.Group) {
			g.OnDisconnect = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(d), Replace: &replace}
		}
	}
	protected := func(j *berthv1.Job) { j.Protected = true }
	ephemeral := func(g *berthv1.Group) { g.Ephemeral = true }
	persists := update(func(j *berthv1.Job) { j.Groups[0].Ephemeral = false })
	restores := func(j *berthv1.Job) {
		j.Restore = &berthv1.DiskRestore{DiskId: "b", Group: "g", ReplacedAllocs: []string{id(1)}}
	}
	missing := func(v *berthv1.Volume) { v.State.Missing = true }
	copied := func(v *berthv1.Volume) { v.State.Instance.CopiedTo = id(9) }
	retired := func(v *berthv1.Volume) { v.Namespace = tenancy.Retired("default") }
	otherIndex := func(v *berthv1.Volume) { v.Name, v.State.Instance.Index = "db.g.01", 1 }
	a, old, next := volume("a", 1, "n1"), alloc(1, "n1", ran), alloc(2, "n2")
	// The last item is the allocation that asks.
	for name, c := range map[string]struct {
		items []any
		want  string
	}{
		"first allocation":              {[]any{alloc(1, "n1")}, "new"},
		"own volume":                    {[]any{a, alloc(1, "n1", running)}, "a"},
		"predecessor":                   {[]any{a, old, next}, "a"},
		"predecessor in the bin":        {[]any{volume("a", 1, "n1", recycled), old, next}, "a"},
		"predecessors that never ran":   {[]any{a, old, alloc(2, "n1", ended), alloc(3, "n2", ended), alloc(4, "n2")}, "a"},
		"no predecessor ran":            {[]any{alloc(1, "n1", ended), next}, "new"},
		"predecessor ran without data":  {[]any{a, old, alloc(2, "n1", ran), alloc(3, "n2")}, noReport + "2"},
		"has run itself without data":   {[]any{a, old, alloc(2, "n2", running)}, noReport + "2"},
		"collected predecessor":         {[]any{a, next}, "a"},
		"collected without data":        {[]any{next}, noReport + "1"},
		"released by the predecessor":   {[]any{volume("a", 1, "n1", released), old, next}, noReport + "1"},
		"ephemeral predecessor":         {[]any{ephemeral, persists, old, alloc(2, "n2", updated)}, "new: allocation 1 had no persistent disks"},
		"discarded":                     {[]any{volume("a", 1, "n1", discarded), old, next}, "new instead of a: its earlier disks were deleted"},
		"job of the same name":          {[]any{a, alloc(2, "n1", first)}, "new"},
		"canary":                        {[]any{a, alloc(1, "n1", running), alloc(2, "n1", canary)}, "new"},
		"successor of a canary":         {[]any{a, alloc(1, "n1", running), volume("b", 2, "n2"), alloc(2, "n2", canary, ran), alloc(3, "n1")}, "b"},
		"node down":                     {[]any{down, a, old, next}, waitsForNode},
		"node disconnected":             {[]any{disconnected, a, old, next}, waitsForNode},
		"own node counts as down":       {[]any{down, a, old, alloc(2, "n1")}, "a"},
		"node down during the creation": {[]any{down, volume("a", 1, "n1", creating), alloc(1, "n1", ended), next}, "new instead of a"},
		"node down without a record":    {[]any{down, old, next}, "waits: the disks are on node n1, which is down"},
		"node removed":                  {[]any{removed{}, sticky, a, old, next}, "new instead of a: node n1, which had the disks, was removed"},
		"node removed without a record": {[]any{removed{}, old, next}, "new: node n1, which had the disks, was removed"},
		"lost_after with a replacement": {[]any{down, lostAfter(day, true), a, old, next}, givenUp},
		"before lost_after":             {[]any{down, lostAfter(time.Hour+1, false), a, old, next}, waitsForNode},
		"at lost_after":                 {[]any{down, lostAfter(time.Hour, false), a, old, next}, givenUp},
		"lost_after and sticky":         {[]any{down, lostAfter(1, true), sticky, a, old, next}, waitsForNode},
		"lost_after and protected":      {[]any{down, lostAfter(1, true), protected, a, old, next}, waitsForNode},
		"old agent":                     {[]any{oldAgent, old, next}, tooOld},
		"old agent may have started":    {[]any{oldAgent, alloc(1, "n1"), next}, tooOld},
		"old agent never started":       {[]any{oldAgent, alloc(1, "n1", ended), next}, "new"},
		"migration":                     {[]any{a, alloc(1, "n1", running), alloc(2, "n2", incoming)}, "a"},
		"migration from an old agent":   {[]any{oldAgent, alloc(1, "n1", running), alloc(2, "n2", incoming)}, "new"},
		"migration skips orphans":       {[]any{volume("b", 5, "n2", orphaned), alloc(1, "n1", running), alloc(2, "n2", incoming)}, "new"},
		"failed migration":              {[]any{a, old, alloc(2, "n2", incoming, ended), alloc(3, "n1")}, "a"},
		"source of a migration":         {[]any{a, alloc(1, "n1", migrated), alloc(2, "n2", incoming, ended), alloc(3, "n1")}, noReport + "2"},
		"orphan":                        {[]any{volume("b", 5, "n1", orphaned), old, next}, "b"},
		"newest orphan":                 {[]any{volume("b", 6, "n1", orphaned), volume("c", 5, "n1", orphaned), old, next}, "b"},
		"orphan of a first allocation":  {[]any{volume("b", 5, "n1", orphaned), alloc(1, "n2")}, "b"},
		"orphan replaces missing data":  {[]any{volume("a", 1, "n1", missing), volume("b", 5, "n2", orphaned), old, next}, "b"},
		"orphan replaces no other data": {[]any{a, volume("b", 5, "n2", orphaned), old, next}, "a"},
		"older orphan":                  {[]any{volume("b", 1, "n1", orphaned), alloc(2, "n1", first)}, "new"},
		"outdated orphan":               {[]any{volume("b", 5, "n1", orphaned, copied), old, next}, noReport + "1"},
		"discarded orphan":              {[]any{volume("b", 5, "n1", orphaned, discarded), old, next}, noReport + "1"},
		"orphan of another namespace":   {[]any{volume("b", 5, "n1", orphaned, retired), alloc(1, "n1")}, "new"},
		"orphan of another instance":    {[]any{volume("b", 5, "n1", otherIndex, orphaned), alloc(1, "n1")}, "new"},
		"restore":                       {[]any{restores, a, old, volume("b", 0, "n1", released, recycled), next}, "b"},
		"restore after a failed start":  {[]any{restores, a, old, volume("b", 0, "n1", released, recycled), alloc(2, "n2", ended), alloc(3, "n2")}, "b"},
		"restore applies once":          {[]any{restores, old, volume("b", 0, "n1", released), volume("c", 2, "n2"), alloc(2, "n2", ran), alloc(3, "n2")}, "c"},
		"restore of deleted disks":      {[]any{restores, a, old, next}, "waits: the recycle bin no longer has the disks b, which the job restores"},
		"shared storage, node down":     {[]any{leased, down, volume("a", 1, ""), alloc(1, "n1", lost), next}, "a"},
		"shared storage, no record":     {[]any{leased, down, alloc(1, "n1", lost), next}, "new"},
		"shared storage, other owner":   {[]any{leased, old, volume("a", 2, ""), alloc(2, "n2", ran), alloc(3, "n2", func(a *berthv1.Alloc) { a.PreviousAlloc = id(1) })}, "a"},
		"shared storage of a namesake":  {[]any{leased, volume("a", 1, ""), alloc(2, "n1", first)}, "new"},
	} {
		view := world(c.items...)
		source := Locate(view, view.Alloc(c.items[len(c.items)-1].(*berthv1.Alloc).GetId()), now)
		if got := describeSource(source); got != c.want || source.Err != nil && !problem.Is(source.Err, problem.Unavailable) {
			t.Errorf("%s: got %q (%v), want %q", name, got, source.Err, c.want)
		}
	}
}

// Discarding a job must not delete what a purged job of the same name has left.
func TestOwnVolumes(t *testing.T) {
	submitted := func(j *berthv1.Job) { j.SubmitTime = created(2) }
	similar := func(v *berthv1.Volume) { v.State.Instance.Job = "db.g" }
	view := world(submitted, update(func(j *berthv1.Job) { j.SubmitTime = created(9) }), alloc(4, "n1", running),
		volume("a", 1, "n1", recycled), volume("b", 3, "n1", released, recycled), volume("c", 4, "n1"), volume("d", 5, "n1", similar))
	var ids []string
	for _, v := range OwnVolumes(view, view.Job("default", "db")) {
		ids = append(ids, v.GetState().GetId())
	}
	if slices.Sort(ids); fmt.Sprint(ids) != "[b c]" {
		t.Errorf("got %v, want [b c]", ids)
	}
}
