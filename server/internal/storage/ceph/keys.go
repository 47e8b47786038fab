package ceph

import (
	"context"
	"errors"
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

// newKeys returns the keys of a new cluster, which suit the hosts that have responded. A host with an older Ceph
// that responds later must upgrade it to join. The key for volumes is always of type aes, because every node's kernel
// and librbd must be able to use it.
func newKeys(reports map[string]*host) map[string]string {
	keyType := cephx.AES256K
	for _, report := range reports {
		if !report.GetSupportsAes256K() {
			keyType = cephx.AES
		}
	}
	return map[string]string{"mon.": cephx.NewKey(keyType), "client.admin": cephx.NewKey(keyType), "client." + storagekind.CephUser: cephx.NewKey(cephx.AES)}
}

// nextRotation returns the entity whose key the leader replaces next, or "". The hosts replace their daemons' keys
// between the two. Nothing begins until every host has reported that it supports the new type.
func nextRotation(keys map[string]string, hosts []*host, reports map[string]*host) string {
	for _, h := range hosts {
		if !reports[h.GetName()].GetSupportsAes256K() {
			return ""
		}
	}
	for _, entity := range []string{"mon.", "client.admin"} {
		if cephx.TypeOf(keys[entity]) == cephx.AES {
			return entity
		}
	}
	return ""
}

// rotate has a host replace an entity's key, and stores the result. The hosts get it with their next settings.
func (p *pass) rotate(ctx context.Context, entity string) error {
	result, err := p.order(ctx, p.status.GetHosts()[0], cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_RotateKey{RotateKey: entity}})
	if err != nil {
		return err
	}
	if cephx.TypeOf(result.GetKey()) != cephx.AES256K {
		return errors.New("the host returned no key of type aes256k")
	}
	p.currentKeys[entity] = result.GetKey()
	return p.storeKeys(ctx, p.view, p.status.GetFsid(), p.currentKeys)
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
