package volumes

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// resultStream is an agent that answers with a result.
type resultStream struct {
	doneStream
	result *berthv1.VolumeResult
}

func (s *resultStream) Recv() (*berthv1.StreamFrame, error) {
	if result := s.result; result != nil {
		s.result = nil
		return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Volume{Volume: result}}, nil
	}
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}, nil
}

// withTarget returns a Manager with the target "default" and a node that answers every order with result.
// The node is unreachable if result is nil.
func withTarget(result *berthv1.VolumeResult) *Manager {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutNamespace(&berthv1.Namespace{Name: "default", Id: "id"})
		tx.PutNode(&berthv1.Node{Id: "n1", Name: "n1", Status: berthv1.Node_ready, FeatureLevel: berthv1.FeatureLevel()})
		tx.PutResource(&berthv1.Resource{Kind: storagekind.BackupTarget.Name, Name: "default", Spec: resource.Encode(&berthv1.BackupTarget{Location: "/mnt/backups"})})
	})
	return New(Config{
		Store: store, Log: slog.New(slog.DiscardHandler), VerifyLeader: func(context.Context) error { return nil },
		Open: func(context.Context, string, *berthv1.StreamOrder) (Stream, error) {
			if result == nil {
				return nil, errors.New("unreachable")
			}
			return &resultStream{result: result}, nil
		},
	})
}

func TestStoredIsPartial(t *testing.T) {
	m, ofCluster := withTarget(nil), []*berthv1.StoredBackup{{Kind: "cluster"}}
	q := StoredQuery{Admin: true, Cluster: func(context.Context, string) ([]*berthv1.StoredBackup, error) { return ofCluster, nil }}
	r, err := m.Stored(t.Context(), q)
	if err != nil || len(r.GetBackups()) != 1 || !strings.Contains(strings.Join(r.GetWarnings(), ""), "incomplete: target default: unreachable") {
		t.Errorf("with a cluster backup: %v, %v", r, err)
	}
	ofCluster = nil
	if r, err := m.Stored(t.Context(), q); err == nil {
		t.Errorf("with nothing to show: %v", r)
	}
}

func TestSelectToVerify(t *testing.T) {
	all := []*berthv1.VolumeBackup{{Id: "a1", VolumeId: "old"}, {Id: "b1", VolumeId: "new"}, {Id: "a2", VolumeId: "old"}}
	current := &berthv1.Volume{State: &berthv1.VolumeState{Id: "new"}}
	for _, c := range []struct {
		backups  int
		current  *berthv1.Volume
		id, want string
	}{{3, current, "", "b1"}, {1, current, "", ""}, {1, current, "a1", "a1"}, {1, nil, "", "a1"}, {3, nil, "", ""}, {0, current, "", ""}} {
		if b, err := selectToVerify(all[:c.backups], "db", c.id, c.current); b.GetId() != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%+v: got %v, %v", c, b, err)
		}
	}
}

func TestPerInstanceRestoreIsEncrypted(t *testing.T) {
	m := withTarget(&berthv1.VolumeResult{Backups: []*berthv1.VolumeBackup{
		{Id: "0123abcd", Volume: "seed", VolumeId: "v", Content: volumerules.Filesystem, Settings: &berthv1.VolumeSpec{Encrypted: true}},
	}})
	var next *berthv1.Volume
	m.cfg.Propose = func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
		next = e.GetPoolVolumeChanged().GetVolume()
		return fsm.Result{}, nil
	}
	view, request := m.cfg.Store.View(), &berthv1.VolumeRequest{Name: "data", PerInstance: &berthv1.VolumeSpec{SizeMib: 32, Restore: "seed"}}
	v := volumerules.Bind(view, &volumerules.Claimant{Alloc: &berthv1.Alloc{Namespace: "default"}}, request).Record("a", view.Node("n1"))
	m.cfg.Store.Update(2, time.Now(), func(tx *state.Tx) { tx.PutVolume(v) })
	err := m.create(t.Context(), m.cfg.Store.View(), v)
	if err != nil || !next.GetSpec().GetEncrypted() || next.GetSpec().GetRestore() != "seed@0123abcd" || next.GetState().GetRestoreUnresolved() {
		t.Errorf("got %v, %v", next, err)
	}
}

// The upgrade guide recommends a restore to end the warning.
func TestRestoreEndsContentWarning(t *testing.T) {
	suspect := &berthv1.VolumeSpec{Encrypted: true, Image: "debian", Content: volumerules.Disk, SizeMib: 32}
	m := withTarget(&berthv1.VolumeResult{Backups: []*berthv1.VolumeBackup{
		{Id: "0123abcd", Volume: "root", VolumeId: "v", Content: volumerules.Disk, SizeMib: 32, Settings: suspect},
	}})
	restored, err := m.RestoreSpec(t.Context(), "default", &berthv1.VolumeSpec{Restore: "root"}, RestoreOptions{AllSettings: true})
	warns := func(spec *berthv1.VolumeSpec) bool {
		return volumerules.ContentWarning(m.cfg.Store.View(), &berthv1.Volume{Status: berthv1.Volume_ready, Spec: spec}) != ""
	}
	if err != nil || !warns(suspect) || warns(restored) || !restored.GetEncrypted() {
		t.Errorf("got %v, %v", restored, err)
	}
}
