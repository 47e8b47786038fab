package ceph

import (
	"context"
	"maps"

	"github.com/berthd/berth/internal/engine/cephx"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// itemEmpty, among the keys, records that Ceph was empty when its deletion began.
const itemEmpty = "empty"

// loadKeys returns a cluster's keys by entity, or nil if there are none yet.
func loadKeys(view *state.View, ring *keyring.Keyring, fsid string) (map[string]string, error) {
	v, err := ring.Decrypt(view, view.Variable(fsm.DefaultNamespace, storagekind.CephKeys(fsid)))
	return maps.Clone(v.GetItems()), err
}

// newKeys returns the keys of a new cluster, or nil until every host has reported which types it supports.
// The key for volumes is always of type aes, because every node's kernel and librbd must be able to use it.
func newKeys(hosts []*host, reports map[string]*host) map[string]string {
	keyType := cephx.AES256K
	for _, h := range hosts {
		report := reports[h.GetName()]
		if report == nil {
			return nil
		}
		if !report.GetSupportsAes256K() {
			keyType = cephx.AES
		}
	}
	return map[string]string{"mon.": cephx.NewKey(keyType), "client.admin": cephx.NewKey(keyType), "client." + storagekind.CephUser: cephx.NewKey(cephx.AES)}
}

func (s *Service) storeKeys(ctx context.Context, view *state.View, fsid string, keys map[string]string) error {
	return s.storeVariable(ctx, view, &berthv1.Variable{Namespace: fsm.DefaultNamespace, Name: storagekind.CephKeys(fsid), Items: keys})
}

// storeVariable writes a variable, unless it has changed since view.
func (s *Service) storeVariable(ctx context.Context, view *state.View, v *berthv1.Variable) error {
	revision := view.Variable(v.GetNamespace(), v.GetName()).GetModifyRevision()
	return s.h.Keyring.Write(ctx, v, func(stored *berthv1.Variable) error {
		return controllers.Commit(ctx, s.h.Proposer, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_VariableSet{VariableSet: &berthv1.VariableSet{Variable: stored, Check: true, CheckRevision: revision}}
		})
	})
}

func (s *Service) deleteKeys(ctx context.Context, fsid string) error {
	return controllers.Commit(ctx, s.h.Proposer, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_VariableDeleted{VariableDeleted: &berthv1.VariableDeleted{Namespace: fsm.DefaultNamespace, Name: storagekind.CephKeys(fsid)}}
	})
}
