package controllers

import (
	"context"
	"errors"
	"os"

	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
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
	p.destroyDisks(ctx, inv)
	for _, w := range inv.workers {
		if pending = append(pending, "deleting the VM "+w.Name); !w.Deleting {
			err = errors.Join(err, p.deleteWorker(ctx, w.Name))
		}
	}
	return pending, err
}

// deleteWorker deletes a VM, and marks it for destroyDisks. In the recycle bin, a VM has the ID of its root disk.
func (p *pools) deleteWorker(ctx context.Context, name string) error {
	v, err := p.API.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: name + "." + vmkind.RootDisk, Consistent: true})
	if id := v.GetState().GetId(); id != "" {
		p.discarded[id] = name
	} else if err != nil && !problem.Is(err, problem.NotFound) {
		return err
	}
	return deleteResource(ctx, p.API, vmkind.VM.Name, name)
}

// destroyDisks removes the marked VMs from the recycle bin, where their disks would count against the quota.
// A VM expires there instead if its host is down, or if this process restarts first.
func (p *pools) destroyDisks(ctx context.Context, inv *inventory) {
	for id, worker := range p.discarded {
		if vm := inv.vms[worker]; vm != nil {
			if vm.GetDeleteTime() == nil { // the deletion has failed, and may never be repeated
				delete(p.discarded, id)
			}
			continue
		}
		if _, err := p.API.Recycle.DeleteRetainedDisk(ctx, &berthv1.DeleteRetainedDiskRequest{DiskId: id}); err != nil && !problem.Is(err, problem.NotFound) {
			p.Log.Warn("cannot destroy a deleted worker's disk", "worker", worker, "error", err)
		}
		delete(p.discarded, id)
	}
}
