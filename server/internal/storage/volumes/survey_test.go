package volumes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestRecordSnapshots(t *testing.T) {
	type list = []*berthv1.VolumeSnapshot
	taken := func(name, id string, second int64, usedMiB uint64) *berthv1.VolumeSnapshot {
		return &berthv1.VolumeSnapshot{Name: name, Id: id, CreateTime: timestamppb.New(time.Unix(second, 0)), SizeMib: 64, UsedMib: usedMiB}
	}
	pool := func(held ...*berthv1.VolumeSnapshot) *berthv1.VolumeSurvey {
		return &berthv1.VolumeSurvey{Listed: true, Snapshots: held}
	}
	for _, c := range []struct {
		name     string
		recorded list
		survey   *berthv1.VolumeSurvey
		want     string
	}{
		{"released snapshots are measured", list{taken("a", "", 1, 0)}, pool(taken("a", "", 1, 5)), "a 5"},
		{"or count in full", list{taken("a", "", 1, 0), taken("b", "b.1", 2, 3)}, nil, "a 64, b.1 3"},
		{"unknown, in order", list{taken("b", "b.2", 2, 1)}, pool(taken("c.3", "", 3, 3), taken("b.2", "", 2, 1), taken("a.1", "", 1, 2)), "a.1 2 found, b.2 1, c.3 3 found"},
		{"a namesake is not the snapshot", list{taken("a", "a.2", 2, 1)}, pool(taken("a", "", 1, 7)), "a 7 found, a.2 0 missing"},
	} {
		x := &berthv1.VolumeState{Snapshots: c.recorded}
		for range 2 { // the second survey changes nothing
			recordSnapshots(x, c.survey)
			var got []string
			names := map[string]bool{}
			for _, s := range x.GetSnapshots() {
				names[s.GetName()] = true
				got = append(got, fmt.Sprint(volumerules.StoredName(s), " ", s.GetUsedMib(), map[bool]string{true: " found"}[s.GetFound()], map[bool]string{true: " missing"}[s.GetMissing()]))
			}
			if strings.Join(got, ", ") != c.want || len(names) != len(got) {
				t.Errorf("%s: got %q with the names %v, want %q", c.name, got, names, c.want)
			}
		}
	}
}

func TestSnapshotIDs(t *testing.T) {
	for _, name := range []string{"a", strings.Repeat("x", 63)} {
		if id := newSnapshotID(name); !berthv1.ValidVolumeName(id) || id == newSnapshotID(name) {
			t.Errorf("%q is invalid or is repeated", id)
		}
	}
}

func TestRestoredBlankDisk(t *testing.T) {
	blank := volumerules.New("default", "root", "id", &berthv1.VolumeSpec{Content: volumerules.Disk}, nil)
	if x := Distrust(blank, 4).GetState(); !x.GetBlank() || !x.GetBlankInDoubt() {
		t.Errorf("the node is not asked to check the disk: %v", x)
	}
	if x := Distrust(blank, 3).GetState(); x.GetBlank() || x.GetBlankInDoubt() {
		t.Errorf("at level 3, a VM may overwrite the disk: %v", x)
	}
}

func TestReference(t *testing.T) {
	each := &berthv1.VolumeRequest{Name: "data", PerInstance: &berthv1.VolumeSpec{Clone: "seed@s"}}
	for _, c := range []struct {
		request        *berthv1.VolumeRequest
		name           string
		count          int
		refers, wanted bool
	}{
		{&berthv1.VolumeRequest{Name: "data"}, "data", 1, true, true},
		{&berthv1.VolumeRequest{Name: "data"}, "data", 0, true, false},
		{&berthv1.VolumeRequest{Name: "data", Source: "db"}, "data", 1, false, false},
		{&berthv1.VolumeRequest{Name: "data", Type: berthv1.VolumeHost}, "data", 1, false, false},
		{each, "data-1", 2, true, true},
		{each, "data-2", 2, true, false},
		{each, "data-01", 2, false, false},
		{each, "data", 2, false, false},
		{each, "1", 2, false, false},
		{each, "seed", 2, true, false},
	} {
		if effect, wanted := reference(c.request, c.name, c.count); (effect != "") != c.refers || wanted != c.wanted {
			t.Errorf("%v, %s of %d: got %q, %t", c.request, c.name, c.count, effect, wanted)
		}
	}
}

func TestMissingData(t *testing.T) {
	v, gone := &berthv1.Volume{State: &berthv1.VolumeState{Pool: "fast"}}, problem.New(problem.NotFound, "", "no such file")
	next := withMissingData(v, refused(gone))
	if fault := volumerules.Fault(next); !strings.Contains(fault, "missing from pool fast; if berth volume pools lists its ID") || volumerules.Fault(v) != "" {
		t.Errorf("the fault is %q", fault)
	}
	moving := &berthv1.Volume{State: &berthv1.VolumeState{Move: &berthv1.VolumeCopy{}}}
	for name, got := range map[string]*berthv1.Volume{
		"already recorded":  withMissingData(next, refused(gone)),
		"no answer":         withMissingData(v, gone),
		"an unusable pool":  withMissingData(v, refused(problem.New(problem.Unavailable, "", "not mounted"))),
		"a move is running": withMissingData(moving, refused(gone)),
	} {
		if got != nil {
			t.Errorf("%s: recorded %v", name, got)
		}
	}
}
