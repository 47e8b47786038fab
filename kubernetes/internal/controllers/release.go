package controllers

import (
	"context"
	"errors"
	"os"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c Config) isReleased() bool {
	_, err := os.Stat(c.ReleasedFile)
	return err == nil
}

// release deletes all workers, and describes those that remain. It needs no API server, so a broken cluster can be uninstalled.
func (p *pools) release(ctx context.Context) (pending []string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	inv, err := p.withVMs(ctx, nil)
	if err != nil {
		return nil, err
	}
	for _, w := range inv.workers {
		if pending = append(pending, "deleting the VM "+w.Name); !w.Deleting {
			err = errors.Join(err, deleteResource(ctx, p.API, resource.VM.Name, w.Name))
		}
	}
	return pending, errors.Join(err, p.destroyDisks(ctx, inv))
}

// destroyDisks removes the own disks of deleted workers from the recycle bin, where they would count against the quota.
func (p *pools) destroyDisks(ctx context.Context, inv *inventory) error {
	for _, w := range inv.workers {
		p.known[w.Name] = true
	}
	for name := range p.known {
		if inv.vms[name] != nil {
			continue
		}
		bin, err := p.API.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{})
		if err != nil {
			return err
		}
		for _, d := range bin.GetDisks() {
			if d.GetVolume() == name+"."+resource.RootDisk || d.GetVolume() == name+"._state" {
				// The disk may be on a host that is down. It then expires in the recycle bin.
				if _, err := p.API.Recycle.DeleteRetainedDisk(ctx, &berthv1.DeleteRetainedDiskRequest{DiskId: d.GetId()}); err != nil {
					p.Log.Warn("cannot destroy a deleted worker's disk", "volume", d.GetVolume(), "error", err)
				}
			}
		}
		delete(p.known, name)
	}
	return nil
}
