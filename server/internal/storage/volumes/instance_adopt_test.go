package volumes

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

type report = berthv1.FoundInstanceVolume

func expiring(v *report) { v.ExpireTime = timestamppb.New(time.Now().Add(time.Hour)) }

func TestAdoptInstanceVolumes(t *testing.T) {
	const bin, retired = "shop/db.g.0~a local:n1", "shop.deleted/db.g.0~a local:n1 orphan"
	runs := func(f *instances) { f.place(1, "n1", berthv1.Alloc_running) }
	ended := func(f *instances) { f.place(1, "n1", berthv1.Alloc_complete) }
	// recorded has the volume on n2, as a cluster snapshot from the time of allocation 2 does.
	recorded := func(more func(*instances)) func(*instances) {
		return func(f *instances) {
			f.place(2, "n2", berthv1.Alloc_running)
			f.adopt("n2", found("a", 2))
			more(f)
		}
	}
	left := recorded(func(f *instances) { f.empty = []string{"n2"} })
	const onN2 = "shop/db.g.0 local:n2 open owner=2"
	for name, c := range map[string]struct {
		setup                func(*instances)
		found                *report
		want                 string
		duplicate, undecided bool
	}{
		"running owner":    {setup: runs, found: found("a", 1), want: "shop/db.g.0 local:n1 open owner=1"},
		"ended owner":      {setup: ended, found: found("a", 1), want: "shop/db.g.0 local:n1 owner=1"},
		"assigned again":   {setup: runs, found: found("a", 1, expiring), want: "shop/db.g.0 local:n1 open owner=1"},
		"shared storage":   {setup: runs, found: found("a", 1, onStorage), want: "shop/db.g.0 nfs: owner=1"},
		"bin entry":        {found: found("a", 1, expiring), want: bin + " expires"},
		"deleted entry":    {found: found("a", 1, expiring, func(v *report) { v.Instance.Discarded = true }), want: bin + " destroyed expires"},
		"single disk":      {setup: runs, found: found("a", 1, expiring, func(v *report) { v.Instance.Disk = &berthv1.InstanceDisk{Name: "root"} }), want: bin + " expires"},
		"orphan":           {found: found("a", 1), want: bin + " orphan"},
		"canary":           {found: found("a", 1, func(v *report) { v.Provisional = true }), want: bin},
		"outdated copy":    {setup: ended, found: found("a", 1, func(v *report) { v.Instance.CopiedTo = allocID(9) }), want: bin},
		"damaged note":     {found: &report{Id: "a", Local: true}, want: ".deleted/unknown.unknown.0~a local:n1 orphan"},
		"destroyed since":  {setup: func(f *instances) { f.empty = []string{"n1"} }, found: found("a", 1)},
		"node not ready":   {setup: func(f *instances) { f.setNode("n1", berthv1.Node_down) }, found: found("a", 1), undecided: true},
		"other node's job": {setup: func(f *instances) { f.place(1, "n2", berthv1.Alloc_running) }, found: found("a", 1), want: bin},
		"owner has another": {
			setup: func(f *instances) { ended(f); f.adopt("n1", found("b", 1)) }, found: found("a", 1), want: "shop/db.g.0 local:n1 owner=1; " + bin,
		},
		"deleted namespace":     {setup: func(f *instances) { f.write(func(tx *state.Tx) { tx.DeleteNamespace("shop") }) }, found: found("a", 1), want: retired},
		"namespace's namesake":  {found: found("a", 1, func(v *report) { v.NamespaceId = "earlier" }), want: retired},
		"moved since":           {setup: left, found: found("a", 3), want: "shop/db.g.0 local:n1 owner=2"},
		"older than the record": {setup: left, found: found("a", 1), want: onN2, duplicate: true},
		"on both nodes":         {setup: recorded(func(*instances) {}), found: found("a", 3), want: onN2, duplicate: true},
		"recorded node is down": {setup: recorded(func(f *instances) { f.setNode("n2", berthv1.Node_down) }), found: found("a", 3), want: onN2, undecided: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newInstances(t, "")
			if c.setup != nil {
				c.setup(f)
			}
			for range 2 { // each session repeats the report
				resp, err := f.report("n1", c.found)
				if err != nil || slices.Contains(resp.GetDuplicateIds(), "a") != c.duplicate || slices.Contains(resp.GetUndecidedIds(), "a") != c.undecided {
					t.Errorf("got %v, %v", resp, err)
				}
				f.want(c.want)
			}
		})
	}
}

func TestDataOfARemovedNodeIsMarkedAsLeftBehind(t *testing.T) {
	for successor, want := range map[berthv1.Alloc_Status]string{berthv1.Alloc_running: lineage.ReasonLeftBehind, berthv1.Alloc_pending: ""} {
		f := newInstances(t, "")
		f.place(1, "n1", berthv1.Alloc_lost)
		f.place(2, "n2", successor)
		f.adopt("n1", found("a", 1))
		if got := volumerules.InstanceOf(f.volumes()[0]).GetReason(); got != want {
			t.Errorf("with a %s successor, the reason is %q, want %q", successor, got, want)
		}
	}
}

func TestInvalidReportsAreRefused(t *testing.T) {
	f := newInstances(t, "")
	if _, err := f.report("n1", slices.Repeat([]*report{found("a", 1)}, maxReported+1)...); !problem.Is(err, problem.Invalid) {
		t.Errorf("too many: got %v", err)
	}
	f.want("")
	// One tenant's data must not keep that of others from being recorded.
	for name, invalid := range map[string]*report{
		"ID":       found("../a", 1),
		"path":     found("a", 1, onStorage, func(v *report) { v.Instance.Shared[0].Path = "../x" }),
		"no data":  found("a", 1, func(v *report) { v.Local = false }),
		"too long": found("a", 1, func(v *report) { v.Instance.Reason = strings.Repeat("x", maxReportedBytes) }),
	} {
		if resp, err := f.report("n1", invalid, found("valid", 1)); err != nil || !slices.Equal(resp.GetUndecidedIds(), []string{invalid.GetId()}) {
			t.Errorf("%s: got %v, %v", name, resp, err)
		}
	}
	f.want("shop/db.g.0~valid local:n1 orphan")
	f.cfg.Store = state.New()
	f.write(func(tx *state.Tx) { tx.SetFeatureLevel(4) })
	f.setNode("n1", berthv1.Node_ready)
	if _, err := f.report("n1"); !problem.Is(err, problem.Unavailable) {
		t.Errorf("at feature level 4: got %v", err)
	}
}

func TestRecycledInstanceVolumesExpire(t *testing.T) {
	const forever = 1000 * 24 * time.Hour
	for name, c := range map[string]struct {
		found *report
		kept  time.Duration
	}{
		"purged":       {found("a", 1), berthv1.DefaultDiskRetention},
		"bin entry":    {found("a", 2, func(v *report) { v.ExpireTime = timestamppb.New(time.Date(2000, 1, 1, 1, 0, 0, 0, time.UTC)) }), time.Hour},
		"orphan":       {found("a", 2), forever},
		"damaged note": {&report{Id: "a", Local: true}, forever},
	} {
		synctest.Test(t, func(t *testing.T) { // its clock starts in 2000
			f, began := newInstances(t, ""), time.Now()
			f.place(1, "n1", berthv1.Alloc_complete)
			f.adopt("n1", c.found)
			f.write(func(tx *state.Tx) { tx.DeleteAlloc(allocID(1)); tx.DeleteJob("shop", "db") })
			for _, age := range []time.Duration{0, time.Hour - 1, time.Hour, berthv1.DefaultDiskRetention - 1, berthv1.DefaultDiskRetention, forever - 1} {
				time.Sleep(age - time.Since(began))
				f.settle()
				if kept := len(f.volumes()) == 1; kept != (age < c.kept) {
					t.Errorf("%s: after %s, the records are %q", name, age, f.records())
				}
			}
		})
	}
}
