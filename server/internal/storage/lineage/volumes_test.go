package lineage

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func describeVolume(v *berthv1.Volume) string {
	x, i := v.GetState(), volumerules.InstanceOf(v)
	switch {
	case v == nil:
		return "no record"
	case v.GetStatus() == berthv1.Volume_deleting:
		return "destroyed"
	case x.GetExpireTime() != nil:
		return fmt.Sprintf("bin for %gm: %s", x.GetExpireTime().AsTime().Sub(now).Minutes(), i.GetReason())
	case volumerules.Deleted(v):
		return "bin without expiry"
	}
	text := i.GetAllocId() + " on " + cmp.Or(v.GetNodeId(), x.GetPool())
	for _, w := range x.GetWriters() {
		text += ", writer " + w.GetAllocId()
	}
	if i.GetIncomingAllocId() != "" {
		text += ", incoming " + i.GetIncomingAllocId()
	}
	return shortIDs(text)
}

func TestSettle(t *testing.T) {
	const week = "bin for 10080m: "
	stopped := update(func(j *berthv1.Job) { j.Stopped = true })
	purged := update(func(j *berthv1.Job) { j.Stopped, j.Purge = true, true })
	scaledDown := update(func(j *berthv1.Job) { j.Groups[0].Count = new(uint32(0)) })
	threeHours := func(g *berthv1.Group) { g.Stateful = &berthv1.Stateful{Recycle: durationpb.New(3 * time.Hour)} }
	oneHour := func(v *berthv1.Volume) { v.State.Instance.Retention = durationpb.New(time.Hour) }
	receiving := func(v *berthv1.Volume) { v.State.Instance.IncomingAllocId = id(2) }
	moving := func(v *berthv1.Volume) { v.State.Move = &berthv1.VolumeCopy{NodeId: "n2"} }
	moved := func(v *berthv1.Volume) { v.NodeId = "n2" }
	restoring := func(v *berthv1.Volume) {
		orphaned(v)
		v.State.Instance.Disk = &berthv1.InstanceDisk{Name: "root", Restoring: true}
	}
	leftBehind := func(v *berthv1.Volume) { v.State.Instance.Reason = ReasonLeftBehind }
	unpacking := func(v *berthv1.Volume) {
		v.Status, v.Spec, v.State.Instance.Released = berthv1.Volume_creating, &berthv1.VolumeSpec{Restore: "db@1"}, true
	}
	cancelled := func(v *berthv1.Volume) { v.State.Instance.Discarded = true }
	keptOld := func(a *berthv1.Alloc) { ran(a); a.DesiredReason = ReasonKeptOld }
	a, old := volume("a", 1, "n1"), alloc(1, "n1", ran)
	// The first item is the volume.
	for name, c := range map[string]struct {
		items []any
		want  string
	}{
		"running":                     {[]any{volume("a", 1, "n1", open), alloc(1, "n1", running)}, "1 on n1, writer 1"},
		"running on a silent node":    {[]any{volume("a", 1, "n1", open), down, alloc(1, "n1", lost), alloc(2, "n2", running)}, "1 on n1, writer 1"},
		"ended":                       {[]any{volume("a", 1, "n1", open), old}, "1 on n1"},
		"unpacking":                   {[]any{volume("a", 1, "n1", unpacking)}, "1 on n1"},
		"unpacking is cancelled":      {[]any{volume("a", 1, "n1", unpacking, cancelled)}, "destroyed"},
		"unpacking on a removed node": {[]any{volume("a", 1, "gone", unpacking)}, "no record"},
		"successor has not run":       {[]any{a, old, alloc(2, "n2", ended), alloc(3, "n2")}, "1 on n1"},
		"successor runs without it":   {[]any{a, old, alloc(2, "n2", running)}, week + "the allocation ended"},
		"canary runs":                 {[]any{a, old, alloc(2, "n2", canary, running)}, "1 on n1"},
		"canary ended":                {[]any{volume("b", 2, "n2"), alloc(1, "n1", running), alloc(2, "n2", canary, ran)}, week + "the allocation ended"},
		"replacement was not kept":    {[]any{volume("b", 2, "n2"), alloc(1, "n1", running), alloc(2, "n2", keptOld)}, week + ReasonKeptOld},
		"stopped":                     {[]any{a, stopped, old}, "1 on n1"},
		"stopped with a retention":    {[]any{a, threeHours, stopped, old}, "bin for 120m: the allocation ended"},
		"scaled down":                 {[]any{a, scaledDown, old}, "bin for 10020m: the allocation ended"},
		"scaled up again":             {[]any{volume("a", 1, "n1", recycled), old}, "1 on n1"},
		"being purged":                {[]any{a, purged, old}, week + "the job was purged"},
		"purged":                      {[]any{a}, week + "the job was purged"},
		"purged with a retention":     {[]any{volume("a", 1, "n1", oneHour)}, "bin for 60m: the job was purged"},
		"purged on a silent node":     {[]any{a, down}, "1 on n1"},
		"purged during the creation":  {[]any{volume("a", 1, "n1", creating)}, "destroyed"},
		"purged during a move":        {[]any{volume("a", 1, "n1", moving)}, "1 on n1"},
		"expiry is not extended":      {[]any{volume("a", 1, "n1", recycled)}, "bin for 1m: "},
		"orphan":                      {[]any{volume("a", 1, "n1", orphaned)}, "bin without expiry"},
		"left behind":                 {[]any{volume("a", 1, "n1", leftBehind), old, alloc(2, "n2", running)}, "bin without expiry"},
		"discarded":                   {[]any{volume("a", 1, "n1", discarded), stopped, old}, "destroyed"},
		"discarded orphan":            {[]any{volume("a", 1, "n1", orphaned, discarded)}, "destroyed"},
		"discarded while it runs":     {[]any{volume("a", 1, "n1", open, discarded), purged, alloc(1, "n1", running)}, "1 on n1, writer 1"},
		"released while it runs":      {[]any{volume("a", 1, "n1", open, released), alloc(1, "n1", running)}, "1 on n1, writer 1"},
		"node removed":                {[]any{volume("a", 1, "n1", open), removed{}, alloc(1, "n1", lost), alloc(2, "n2", running)}, "no record"},
		"node removed, still claimed": {[]any{volume("a", 1, "n1", open), removed{}, alloc(1, "n1", lost)}, "1 on n1"},
		"node removed, partly shared": {[]any{volume("a", 1, "n1", onStorage), removed{}}, week + "the job was purged"},
		"migrating":                   {[]any{volume("a", 1, "n1", open, receiving), alloc(1, "n1", running), alloc(2, "n2", incoming)}, "1 on n1, writer 1, incoming 2"},
		"migration failed":            {[]any{volume("a", 1, "n1", open, receiving), alloc(1, "n1", running), alloc(2, "n2", incoming, ended)}, "1 on n1, writer 1"},
		"source reports the handover": {[]any{volume("a", 1, "n1", open, receiving, moved), alloc(1, "n1", migrated), alloc(2, "n2", incoming)}, "2 on n2"},
		"source goes silent":          {[]any{volume("a", 1, "n1", open, receiving, moved), down, alloc(1, "n1", running), alloc(2, "n2", incoming, running)}, "2 on n2"},
		"copy that a migration left":  {[]any{a, alloc(1, "n1", migrated), alloc(2, "n2", incoming, running)}, week + "outdated copy: the instance moved"},
		"unfinished migration": {
			[]any{volume("b", 2, "n2"), alloc(1, "n1", running), alloc(2, "n2", incoming, ended)}, week + "possibly incomplete: a live migration did not finish",
		},
		"finished migration":          {[]any{volume("b", 2, "n2"), scaledDown, alloc(2, "n2", incoming, ran)}, "bin for 10020m: the allocation ended"},
		"disk awaits its restore":     {[]any{volume("b", 1, "n1", restoring), old}, "bin without expiry"},
		"job of a restore is purged":  {[]any{volume("b", 1, "n1", restoring), purged, old}, week},
		"shared storage":              {[]any{volume("a", 1, ""), leased, down, old}, "1 on local"},
		"shared storage, purged":      {[]any{volume("a", 1, ""), leased}, week + "the job was purged"},
		"shared storage, old is kept": {[]any{volume("a", 2, ""), leased, alloc(1, "n1", running), alloc(2, "n2", keptOld)}, "1 on local"},
	} {
		v := c.items[0].(*berthv1.Volume)
		before := proto.CloneOf(v)
		// The controller repeats the call after each change, so the record must stop changing.
		for step := 0; v != nil; step++ {
			next := NewIndex(world(slices.Concat([]any{v}, c.items[1:])...)).Settle(v, now)
			if next == v {
				break
			}
			if v = next; step == 2 {
				t.Fatalf("%s: the record keeps changing: %v", name, v)
			}
		}
		if got := describeVolume(v); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if !proto.Equal(before, c.items[0].(*berthv1.Volume)) {
			t.Errorf("%s: the stored record was modified", name)
		}
	}
}
