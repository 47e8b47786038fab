package ceph

import (
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// cleanup takes the cluster apart. The FSM has refused the deletion if the status showed data, but
// that may be outdated, so Ceph is asked again before the first daemon stops.
func (s *Service) cleanup(ctx context.Context, r *berthv1.Resource, spec *berthv1.Ceph) error {
	p := &pass{Service: s, view: s.h.Store.View(), spec: spec, status: storagekind.CephStatus(r)}
	fsid := p.status.GetFsid()
	keys, err := loadKeys(p.view, s.h.Keyring, fsid)
	if keys == nil { // the resource has never controlled a host
		return err
	}
	hosts := slices.DeleteFunc(slices.Clone(p.status.GetHosts()), func(h *host) bool {
		return p.view.Node(h.GetNodeId()) == nil || !p.status.GetCreated() && !h.GetMonitor()
	})
	// Until the cluster is created, no host formats a disk, and the founder checks that it has no OSD.
	order := &berthv1.CephOrder{Action: &berthv1.CephOrder_Leave{Leave: true}}
	if p.status.GetCreated() {
		order.Action = &berthv1.CephOrder_Destroy{Destroy: true}
	}
	if order.GetDestroy() && keys[itemEmpty] == "" {
		if err := p.checkEmpty(ctx, hosts); err != nil {
			return fmt.Errorf("the deletion waits until Ceph confirms that it is empty: %w", err)
		}
		keys[itemEmpty] = "true"
		if err := s.storeKeys(ctx, p.view, fsid, keys); err != nil {
			return err
		}
	}
	for _, h := range slices.Backward(hosts) { // the first hosts usually have the monitors
		if _, err := p.order(ctx, h, cephTimeout, order); err != nil {
			return fmt.Errorf("stopping Ceph on %s: %w", h.GetName(), err)
		}
	}
	return s.deleteKeys(ctx, fsid)
}

// checkEmpty returns nil once a host has confirmed that Ceph holds no data.
func (p *pass) checkEmpty(ctx context.Context, hosts []*host) (err error) {
	for _, h := range hosts {
		if _, err = p.order(ctx, h, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_CheckEmpty{CheckEmpty: true}}); err == nil {
			break
		}
	}
	return err
}
