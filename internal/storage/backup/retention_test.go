package backup

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var monday = time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)

func TestKept(t *testing.T) {
	var times []time.Time
	for _, d := range []time.Duration{-time.Hour, 0, time.Minute, day, day + time.Minute, day + time.Hour, day + 61*time.Minute, day + 62*time.Minute} {
		times = append(times, monday.Add(d))
	}
	for _, c := range []struct {
		policy *berthv1.BackupPolicy
		want   []int
	}{
		{nil, []int{0, 1, 2, 3, 4, 5, 6, 7}},
		{&berthv1.BackupPolicy{Keep: 2}, []int{6, 7}},
		{&berthv1.BackupPolicy{Keep: 1, Hourly: 2}, []int{3, 5, 7}},
		{&berthv1.BackupPolicy{Keep: 1, Daily: 2}, []int{1, 3, 7}},
		{&berthv1.BackupPolicy{Keep: 1, Weekly: 9}, []int{0, 1, 7}},
	} {
		var got []int
		for i, kept := range Kept(times, c.policy) {
			if kept {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v keeps %v, want %v", c.policy, got, c.want)
		}
	}
}

// With a backup every minute, only the first of a week is full, every parent still has its mark, and
// retention leaves little more than the policy keeps.
func TestThinnedChains(t *testing.T) {
	policy := &berthv1.BackupPolicy{Keep: 5, Hourly: 3, Daily: 2, Weekly: 2}
	var all []Snapshot
	var marks []string
	for now := monday.Add(-26 * time.Hour); now.Before(monday.Add(3 * time.Hour)); now = now.Add(time.Minute) {
		p := planDisk(all, 1, policy, now)
		if full := len(all) == 0 || now.Equal(monday); full != (p.Parent == "") || !full && !slices.Contains(marks, p.Parent) {
			t.Fatalf("at %v the plan is %+v, and the marks are %v", now, p, marks)
		}
		marks = append(slices.DeleteFunc(marks, func(m string) bool { return !slices.Contains(p.Keep, m) }), p.Link)
		all = append(all, Snapshot{ID: strconv.FormatInt(now.Unix(), 10), Time: now, Labels: Labels{labelLink: p.Link, labelParent: p.Parent, labelSize: "1"}})
		gone := expired(all, policy)
		all = slices.DeleteFunc(all, func(s Snapshot) bool { return slices.Contains(gone, s.ID) })
		if len(marks) > 4 || len(all) > 60+24+10 {
			t.Fatalf("at %v there are %d marks and %d backups", now, len(marks), len(all))
		}
	}
	// The last hour, the first of the two hours before, and the first of Saturday and of Sunday remain.
	if len(all) != 60+2+2 {
		t.Errorf("%d backups remain, want 64", len(all))
	}
}

func TestExpireParts(t *testing.T) {
	part := func(id, parent, vm string, age time.Duration) Snapshot {
		return Snapshot{ID: id, Time: monday.Add(-age), Labels: Labels{labelLink: id, labelParent: parent, labelPartOf: id, labelVMID: vm}}
	}
	manifest := func(id string) *berthv1.Backup {
		return &berthv1.Backup{Id: id, Disks: []*berthv1.BackupDisk{{Link: id}}}
	}
	parts := new(Repository).PartsIn([]Snapshot{
		part("base", "", "vm", 0), part("thinned", "base", "vm", 0), part("newest", "base", "vm", 0),
		part("orphan", "", "vm", time.Hour), part("in flight", "", "vm", time.Minute), part("namesake", "", "other", time.Hour),
	})
	deleted, snapshots := parts.Expire("vm", []*berthv1.Backup{manifest("newest")}, []*berthv1.Backup{manifest("base"), manifest("thinned")}, monday)
	if len(deleted) != 1 || deleted[0].GetId() != "thinned" || !slices.Equal(snapshots, []string{"thinned", "orphan"}) {
		t.Errorf("Expire deletes %v and the parts %q", deleted, snapshots)
	}
}

func TestInheritedPolicySparesEarlierBackups(t *testing.T) {
	var all []Snapshot
	for i, inherited := range []string{"", "", "true", "true", "true"} {
		all = append(all, Snapshot{ID: fmt.Sprint(i), Time: time.Unix(int64(i), 0), Labels: Labels{labelInherited: inherited}})
	}
	policy := &berthv1.BackupPolicy{Keep: 2}
	if got := expired(all, policy); !slices.Equal(got, []string{"2"}) {
		t.Errorf("the inherited policy deletes %v", got)
	}
	if got := expired(append(all, Snapshot{ID: "own", Time: time.Unix(9, 0)}), policy); len(got) != 4 {
		t.Errorf("the volume's own policy deletes %v", got)
	}
}
