package replication

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	primary, standby, demoting, promoting = berthv1.RolePrimary, berthv1.RoleStandby, berthv1.RoleDemoting, berthv1.RolePromoting
	round1, round2                        = berthv1.RoundPrefix + "1", berthv1.RoundPrefix + "2"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func TestDivergence(t *testing.T) {
	type status = berthv1.ReplicationStatus
	type answer = berthv1.ReplicationAnswer
	taken := timestamppb.New(noon)
	for name, c := range map[string]struct {
		own      *status
		peer     *answer
		diverged bool
		copy     string
	}{
		"the standby has a copy":        {&status{Role: primary}, &answer{Role: standby, CopyId: round2, CopyTime: taken}, false, round2},
		"the standby has lost its copy": {&status{Role: primary, CopyId: round1}, &answer{Role: standby}, false, ""},
		"the peer is new":               {&status{Role: primary, CopyId: round1}, &answer{}, false, ""},
		"the peer names no round":       {&status{Role: primary}, &answer{Role: standby, CopyId: "x", CopyTime: taken}, false, ""},
		"the old primary returns":       {&status{Role: primary, CopyId: round1}, &answer{Role: primary, Forced: true}, true, ""},
		"the new primary sees it":       {&status{Role: primary, Forced: true}, &answer{Role: primary}, true, ""},
		"a failover is in progress":     {&status{Role: primary}, &answer{Role: promoting}, true, ""},
		"a failover ends a switchover":  {&status{Role: demoting}, &answer{Role: primary, Forced: true}, true, ""},
		"a failover follows a demotion": {&status{Role: standby, Released: true, CopyId: round1}, &answer{Role: primary, Forced: true}, true, round1},
		"a switchover has finished":     {&status{Role: standby, Released: true, CopyId: round1}, &answer{Role: primary}, false, round1},
		"a switchover was cancelled":    {&status{Role: standby, CopyId: round1}, &answer{Role: primary, Forced: true}, false, round1},
		"the peer has discarded":        {&status{Role: primary, Forced: true, Diverged: true}, &answer{Role: standby}, false, ""},
		"a diverged standby":            {&status{Role: primary}, &answer{Role: standby, Diverged: true, CopyId: round1, CopyTime: taken}, false, ""},
	} {
		role := c.own.GetRole()
		if observe(c.own, c.peer); c.own.GetDiverged() != c.diverged || c.own.GetCopyId() != c.copy || c.own.GetRole() != role {
			t.Errorf("%s: got %v", name, c.own)
		}
	}
}

func TestRounds(t *testing.T) {
	const schedule = "@every 10m"
	a, b := &berthv1.ReplicationPart{VolumeId: "a"}, &berthv1.ReplicationPart{VolumeId: "b"}
	parts, s := []*berthv1.ReplicationPart{a, b}, &berthv1.ReplicationStatus{}
	want := func(what string, parts []*berthv1.ReplicationPart, after, wait time.Duration) {
		t.Helper()
		if got := untilRound(s, parts, schedule, noon.Add(after)); got != wait {
			t.Errorf("%s: the next round is due in %v, want %v", what, got, wait)
		}
	}
	want("first", parts, 0, 0)
	s.Round, s.CopyId = &berthv1.ReplicationRound{Id: round2, Time: timestamppb.New(noon), Parts: parts}, round1
	want("pending", parts, 0, time.Second)
	want("pending for long, with other disks", parts[:1], 24*time.Hour, idlePoll/2)
	if got := keptRounds(s); !slices.Equal(got, []string{round1, round2}) {
		t.Errorf("keeps %v, although the standby may have either round", got)
	}
	s.CopyId, s.CopyTime = round2, timestamppb.New(noon)
	want("copied", []*berthv1.ReplicationPart{b, a}, time.Minute, 9*time.Minute)
	want("due", parts, time.Hour, 0)
	want("a disk was removed", parts[:1], time.Minute, 0)
	if late(s, schedule, noon.Add(25*time.Minute)) || !late(s, schedule, noon.Add(26*time.Minute)) {
		t.Error("the copy is not late after two runs and 5 minutes")
	}
}

// imagesOf parses states, which end in "+" if the image has the round.
func imagesOf(words string) (all []*berthv1.MirrorImage) {
	for _, word := range strings.Fields(words) {
		name, has := strings.CutSuffix(word, "+")
		all = append(all, &berthv1.MirrorImage{State: berthv1.MirrorImage_State(berthv1.MirrorImage_State_value[name]), HasRound: has})
	}
	return all
}

func TestOnlyWholeRoundsAreUsed(t *testing.T) {
	for images, c := range map[string]struct {
		received, handedOver bool
		failover             string
	}{
		"":                      {false, false, "refused"},
		"following+ following+": {true, false, "branch"},
		"following+ following":  {false, false, "refused"},
		"following+ missing":    {false, false, "refused"},
		"offered+ following+":   {true, false, "branch"},
		"offered+ offered+":     {true, true, "promote"},
		"offered+ offered":      {false, false, "refused"},
		"demoted+ demoted+":     {false, false, "promote"},
		"demoted+ writable+":    {false, false, "promote"},
		"writable writable":     {false, false, "promote"}, // a restored state must not roll the data back
		"writable missing":      {false, false, "refused"},
	} {
		all, failover := imagesOf(images), "promote"
		if branch, err := planFailover(all); err != nil {
			failover = "refused"
		} else if branch {
			failover = "branch"
		}
		if received(all) != c.received || handedOver(all) != c.handedOver || failover != c.failover {
			t.Errorf("%q: received %t, handed over %t, failover %s; want %+v", images, received(all), handedOver(all), failover, c)
		}
	}
}

func TestActivateTwice(t *testing.T) {
	for _, branch := range []bool{false, true} {
		v := &berthv1.Volume{Spec: &berthv1.VolumeSpec{SizeMib: 2}, State: &berthv1.VolumeState{
			Standby: true, SizeMib: 1, Handle: berthv1.GenerationHandle(1), Snapshots: []*berthv1.VolumeSnapshot{{Name: round1, Id: round1 + ".user"}, {Name: round1}},
		}}
		activate(v, branch)
		activate(v, branch)
		x, generation, snapshots := v.GetState(), uint32(1), 1
		if branch {
			generation, snapshots = 2, 0
		}
		if x.GetStandby() || !x.GetOutdated() || berthv1.ImageGeneration(x.GetHandle()) != generation || len(x.GetSnapshots()) != snapshots {
			t.Errorf("branch %t: got %v", branch, x)
		}
	}
}

func TestUndisturbed(t *testing.T) {
	volume := func(revision uint64, writers ...string) []*berthv1.Volume {
		v := &berthv1.Volume{ModifyRevision: revision, State: &berthv1.VolumeState{}}
		for _, alloc := range writers {
			v.State.Writers = append(v.State.Writers, &berthv1.VolumeWriter{AllocId: alloc})
		}
		return []*berthv1.Volume{v}
	}
	if !undisturbed(volume(1), volume(1)) || !undisturbed(volume(1, "a"), volume(2, "a")) {
		t.Error("a round without another writer is repeated")
	}
	if undisturbed(volume(1), volume(3)) || undisturbed(volume(1, "a"), volume(2, "a", "b")) {
		t.Error("a round is kept although a writer was not paused")
	}
	after := volume(2, "a")
	after[0].State.Operation = &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_revert}
	if undisturbed(volume(1, "a"), after) {
		t.Error("a round is kept although only some disks may have been reverted")
	}
}

func TestCheckOffer(t *testing.T) {
	type offer = berthv1.ReplicationOffer
	for name, edit := range map[string]func(*offer){
		"valid":            func(*offer) {},
		"no spec":          func(o *offer) { o.Spec = nil },
		"schedule":         func(o *offer) { o.Spec.Schedule = "often" },
		"ID":               func(o *offer) { o.Key.Id = "" },
		"volume ID":        func(o *offer) { o.Volumes[0].Id, o.Round = "../x", nil },
		"volume twice":     func(o *offer) { o.Volumes = append(o.Volumes, o.Volumes[0]) },
		"another VM's":     func(o *offer) { o.Volumes[0].Name, o.Round = "web.root", nil },
		"another pool":     func(o *offer) { o.Volumes[0].Spec.Pool = "local" },
		"no key":           func(o *offer) { o.Volumes[0].Key = nil },
		"snapshot":         func(o *offer) { o.Volumes[0].Snapshots = []*berthv1.VolumeSnapshot{{Name: "a", Id: "a@b"}} },
		"unknown part":     func(o *offer) { o.Round.Parts[0].VolumeId = uuid.NewString() },
		"part twice":       func(o *offer) { o.Round.Parts = append(o.Round.Parts, o.Round.Parts[0]) },
		"part beyond size": func(o *offer) { o.Round.Parts[0].SizeMib++ },
		"round":            func(o *offer) { o.Round.Id = "nightly" },
		"no time":          func(o *offer) { o.Round.Time = nil },
		"another VM":       func(o *offer) { o.Round.Resolved.Id = uuid.NewString() },
		"invalid VM":       func(o *offer) { o.Round.Vm.User = "-" },
	} {
		vm, id := uuid.NewString(), uuid.NewString()
		o := &offer{
			Key: &berthv1.ReplicationKey{Id: uuid.NewString(), Pool: "ceph"}, Spec: &berthv1.Replication{Vm: "db", Schedule: "@every 5m"}, SubjectId: vm,
			Volumes: []*berthv1.ReplicatedVolume{{
				Name: "db.root", Id: id, Owned: true, Key: make([]byte, keyBytes), Spec: &berthv1.VolumeSpec{Pool: "ceph", SizeMib: 64, Content: "disk", Encrypted: true},
			}},
			Round: &berthv1.ReplicationRound{
				Id: round1, Time: timestamppb.New(noon), Vm: &berthv1.VM{}, Resolved: &berthv1.VMResolved{Id: vm},
				Parts: []*berthv1.ReplicationPart{{Volume: "db.root", VolumeId: id, SizeMib: 64}},
			},
		}
		edit(o)
		if err := checkOffer(o); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestBranchAfterFailedPromotion(t *testing.T) {
	for images, want := range map[string]bool{
		"writable+ following+": true,
		"offered+ offered+":    true,
		"writable+ following":  false,
		"writable+ writable+":  false, // these may be newer than the round
		"demoted+ writable+":   false,
	} {
		if got := mayBranch(imagesOf(images)); got != want {
			t.Errorf("%q: got %t", images, got)
		}
	}
}

func TestDeletionKeepsTheOnlyCopy(t *testing.T) {
	type status = berthv1.ReplicationStatus
	for s, allowed := range map[*status]bool{
		{}:                              true,
		{Role: primary, Diverged: true}: true,
		{Role: standby}:                 true,
		{Role: berthv1.RoleDiscarding}:  true,
		{Role: standby, CopyId: round1}: false,
		{Role: standby, Released: true}: false,
		{Role: demoting}:                false,
		{Role: promoting}:               false,
	} {
		if err := admitDeletion(t.Context(), &berthv1.Resource{Status: &berthv1.ResourceStatus{Details: resource.Encode(s)}}); (err == nil) != allowed {
			t.Errorf("%v: got %v", s, err)
		}
	}
}

func TestSettingsThatAnEarlierSiteLoses(t *testing.T) {
	for want, round := range map[string]*berthv1.ReplicationRound{
		"":                 {Vm: &berthv1.VM{Cpus: 2}, Resolved: &berthv1.VMResolved{HardwareVersion: 1}},
		"nested":           {Vm: &berthv1.VM{Nested: true}},
		"cpu_model":        {Vm: &berthv1.VM{CpuModel: "EPYC"}},
		"hardware_version": {Vm: &berthv1.VM{}, Resolved: &berthv1.VMResolved{HardwareVersion: 2}},
	} {
		if got := lostAt(unreportedLevel, round); got != want || lostAt(berthv1.FeatureLevel(), round)+lostAt(0, round) != "" {
			t.Errorf("got %q, want %q", got, want)
		}
		u := &unit{peerLevel: unreportedLevel, status: &berthv1.ReplicationStatus{Role: berthv1.RolePrimary, CopyId: "round", Round: round}}
		if reason := u.reason(nil); (reason == "") != (want == "") {
			t.Errorf("with %q, the replication's reason is %q", want, reason)
		}
		if got := lossWarnings(unreportedLevel, u.status); (got == nil) != (want == "") || lossWarnings(berthv1.FeatureLevel(), u.status) != nil {
			t.Errorf("with %q, the warnings are %q", want, got)
		}
	}
	if got := lostAt(unreportedLevel, nil); got != "" {
		t.Errorf("a volume loses %q", got)
	}
}
