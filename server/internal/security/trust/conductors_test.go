package trust

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// localLog applies proposals directly to an FSM.
type localLog struct {
	Cluster
	t       *testing.T
	service *Service
	fsm     *fsm.FSM
}

func newLocalLog(t *testing.T) *localLog {
	store := state.New()
	l := &localLog{t: t, fsm: fsm.New(store, func(err error) { t.Error(err) })}
	l.service = &Service{Store: store, Cluster: l, Log: slog.New(slog.DiscardHandler)}
	return l
}

func (l *localLog) Propose(_ context.Context, entry *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(entry)
	return l.fsm.Apply(&raft.Log{Index: l.service.Store.Revision() + 1, Data: data}).(fsm.Result), err
}

func (l *localLog) apply(entry *berthv1.LogEntry) {
	l.t.Helper()
	if result, err := l.Propose(l.t.Context(), fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) { e.Fact = entry.GetFact() })); err != nil || result.Err != nil {
		l.t.Fatal(err, result.Err)
	}
}

func (l *localLog) register(ids ...string) {
	for _, id := range ids {
		hardware := &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 1024, Cores: []string{"0"}, Distances: []uint32{10}}}}
		l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{Id: id, Name: id, Hardware: hardware}}}})
	}
}

func (l *localLog) upgrade() {
	l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: fsm.ConductorApprovalLevel}}})
}

func (l *localLog) wantAdmitted(id string, enforce, want bool) {
	l.t.Helper()
	if err := l.service.AdmitConductor(l.t.Context(), id, "default", enforce); want && err != nil || !want && !problem.Is(err, problem.Denied) {
		l.t.Errorf("conductor %s: got %v, want admitted = %v", id, err, want)
	}
}

func TestRunningConductorsSurviveTheUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLocalLog(t)
		l.register("holder", "standby", "worker")
		l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_MachineChanged{MachineChanged: &berthv1.MachineChanged{
			Machine: &berthv1.Machine{Id: "m", Name: "m", Conductor: &berthv1.MachineLease{NodeId: "holder"}},
		}}})
		l.upgrade()
		l.register("new")
		l.wantAdmitted("new", true, false)
		l.wantAdmitted("standby", true, true)
		time.Sleep(upgradeGrace + time.Second)
		l.upgrade() // a repeated entry starts no new grace period
		for id, want := range map[string]bool{"holder": true, "standby": true, "worker": false} {
			l.wantAdmitted(id, true, want)
		}
	})
}

func TestConductorApprovalLifetime(t *testing.T) {
	l := newLocalLog(t)
	l.upgrade()
	l.register("early", "late")
	l.wantAdmitted("early", false, true)
	l.wantAdmitted("early", true, true)
	l.wantAdmitted("late", true, false)

	// A node whose certificate was revoked needs a new approval after it joins again.
	for _, change := range []*berthv1.TrustChanged{
		{Authority: &berthv1.Authority{Version: 1}}, {PutCertificate: &berthv1.NodeCertificate{NodeId: "early", Revoked: true}},
	} {
		l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_TrustChanged{TrustChanged: change}})
	}
	l.wantAdmitted("early", true, false)
}
