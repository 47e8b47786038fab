package vm

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/owned"
)

const (
	// retryDelay follows a step that failed, because its cause may end without an event for this VM.
	retryDelay = 5 * time.Second
	// recheckDelay covers other causes of unreadiness that change without an event.
	recheckDelay = 30 * time.Second
)

// controller returns the controller for one term.
func (s *service) controller() *controller.Controller[controller.Key] {
	c := controllers.ForKind[*berthv1.VM]{Kind: vmkind.VM, Name: vmkind.VM.Name, Apply: s.apply, Cleanup: s.cleanup}.Controller(s.Leader())
	tables := []state.Table{state.TableJobs, state.TableAllocs, state.TableEvaluations, state.TableVolumes, state.TableResources}
	c.Sources = append(c.Sources, controllers.FeedOf(s.Store, vmkind.VM.Name, tables, addAffected))
	return c
}

// addAffected adds the VM whose job, volume or floating IP has changed. It also adds the names of other jobs,
// because reconciling a missing resource costs no more than a lookup here.
func addAffected(c *state.Change, add func(controller.Key)) {
	var name string
	switch c.Table {
	case state.TableVolumes:
		v, _ := cmp.Or(c.Before(), c.Item()).(*berthv1.Volume)
		name = v.GetState().GetVm()
	case state.TableResources:
		r, _ := cmp.Or(c.Item(), c.Before()).(*berthv1.Resource)
		if owner, ok := strings.CutPrefix(r.GetOwner(), vmkind.VM.Name+"/"); ok {
			name = owner
		}
	default:
		name = owned.JobOf(c)
	}
	if name != "" {
		add(controller.Key{Namespace: c.Namespace, Name: name})
	}
}

func (s *service) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.VM, status *berthv1.ResourceStatus) (again time.Duration, _ error) {
	d, details := definition{r, spec, vmkind.VMResolved(r)}, &berthv1.VMStatus{}
	// A step that fails does not delay the others. The VM keeps running as it is.
	for _, step := range []func(context.Context, definition) error{s.stop, s.syncJob, s.start, s.changeVolumes, s.syncAddress, s.recycleVolumes} {
		err := step(ctx, d)
		if err == nil {
			continue
		}
		if !errors.As(err, new(controllers.Waiting)) {
			again = retryDelay
		}
		if errors.As(err, new(creationError)) {
			details.State = berthv1.VMFailed
		}
		details.Pending = cmp.Or(details.GetPending(), reasonOf(err))
	}
	view := s.Store.View()
	// The stored status describes an earlier attempt.
	current := proto.CloneOf(r)
	current.Status = &berthv1.ResourceStatus{ObservedGeneration: r.GetGeneration(), Details: resource.Encode(details)}
	info := s.reader(view).ofResource(current)
	if info.GetState() == berthv1.VMImporting { // its progress is not written to the log
		info.Reason = ""
	} else {
		s.uploads.delete(d.resolved.GetId())
	}
	details.State, details.Addresses, details.PublicAddress, details.Host = info.GetState(), info.GetAddresses(), info.GetPublicAddress(), info.GetHost()
	if floating := owned.Resource(view, r, networkkind.FloatingIP, floatingName(r)); floating != nil && info.GetState() == berthv1.VMRunning {
		details.Note = networkkind.FloatingIP.Health(floating).Summary
	}
	settled := []string{berthv1.VMRunning, berthv1.VMStopped, berthv1.VMPaused, berthv1.VMSuspended, berthv1.VMMigrating}
	status.Ready, status.Details = slices.Contains(settled, info.GetState()) && !info.GetUpdating() && info.GetReason() == "", resource.Encode(details)
	if !status.GetReady() {
		status.Reason, again = cmp.Or(info.GetReason(), info.GetState()), cmp.Or(again, recheckDelay)
	}
	return again, nil
}

func reasonOf(err error) string {
	if waiting := controllers.Waiting(""); errors.As(err, &waiting) {
		return string(waiting)
	}
	p := problem.From(feature.FirstCause(err))
	if p.Remedy == "" {
		return p.Reason
	}
	return p.Reason + "; " + p.Remedy
}

// creationError is why a VM that has no job yet cannot be created.
type creationError struct{ error }

func (e creationError) Unwrap() error { return e.error }

// syncJob creates the volumes, and writes the job. The first version waits for all volumes. A later one omits
// the changes that need an unfinished volume.
func (s *service) syncJob(ctx context.Context, d definition) error {
	view := s.Store.View()
	if err := d.checkName(view); err != nil {
		return creationError{err}
	}
	built, stored, pending := d.job(), d.storedJob(view), s.createVolumes(ctx, d)
	if pending != nil && stored == nil {
		if errors.As(pending, new(controllers.Waiting)) || slices.Contains([]problem.Kind{problem.Unavailable, problem.Timeout}, problem.KindOf(pending)) {
			return pending
		}
		return creationError{pending}
	} else if pending != nil {
		setConfig(built, d.deferUnfinished(s.Store.View(), configOf(built), configOf(stored)))
	}
	job, err := owned.Admit(view, d.r, built)
	if err == nil {
		err = owned.Sync(ctx, s.Leader(), d.r, job)
	}
	return cmp.Or(err, pending)
}

// deferUnfinished returns config after replacing the parts that need an unfinished volume with those of the stored config.
func (d definition) deferUnfinished(view *state.View, config, stored *berthv1.QemuConfig) *berthv1.QemuConfig {
	var disks []*berthv1.QemuDisk
	for _, disk := range config.GetDisks() {
		if name := disk.GetName(); d.resolved.Disk(name) != nil && d.unfinished(view, name) {
			at := slices.IndexFunc(stored.GetDisks(), func(old *berthv1.QemuDisk) bool { return old.GetName() == name })
			if at < 0 {
				continue
			}
			disk = stored.GetDisks()[at]
		}
		disks = append(disks, disk)
	}
	config.Disks = disks
	if d.resolved.Disk(stateDisk) != nil && d.unfinished(view, stateDisk) {
		config.StateVolume, config.Firmware, config.Tpm = stored.GetStateVolume(), stored.GetFirmware(), stored.GetTpm()
	}
	return config
}

// stop precedes a new version of the job, and start follows it, so that the VM does not boot twice.
func (s *service) stop(ctx context.Context, d definition) error {
	return s.power(ctx, d, berthv1.VMStopped, berthv1.PowerStop)
}

func (s *service) start(ctx context.Context, d definition) error {
	return s.power(ctx, d, berthv1.VMRunning, berthv1.PowerStart)
}

func (s *service) power(ctx context.Context, d definition, wanted, action string) error {
	// A user removes the setting before a contrary order, which a stale reconciliation must not undo.
	view := s.Store.View()
	if d.spec.GetPower() != wanted || d.stale(view) {
		return nil
	}
	a := d.lastAlloc(view) // the next one inherits its power state
	if a == nil || a.GetNextAlloc() != "" || a.PoweredOff() == (wanted == berthv1.VMStopped) {
		return nil
	}
	return s.Core.PowerAlloc(ctx, &berthv1.PowerAllocRequest{AllocId: a.GetId(), Action: action})
}

func (s *service) syncAddress(ctx context.Context, d definition) error {
	spec, name := d.floatingIP(), floatingName(d.r)
	if spec == nil {
		return owned.DeleteResource(ctx, s.Leader(), d.r, networkkind.FloatingIP, name)
	}
	if err := owned.SetResource(ctx, s.Leader(), d.r, networkkind.FloatingIP, name, spec); err != nil {
		return err
	}
	if floating := owned.Resource(s.Store.View(), d.r, networkkind.FloatingIP, name); resource.Details(floating, &berthv1.FloatingIPStatus{}).GetAddress() == "" {
		return controllers.Waiting(strings.TrimSuffix("waiting for the public address: "+floating.GetStatus().GetReason(), ": "))
	}
	return nil
}

// cleanup purges the job, releases the public address, and moves the volumes to the recycle bin.
func (s *service) cleanup(ctx context.Context, r *berthv1.Resource, _ *berthv1.VM) error {
	d := load(r)
	job := d.storedJob(s.Store.View())
	if job.GetProtected() { // the spec gave up the protection just before the deletion
		job = proto.CloneOf(job)
		job.Protected = false
		if err := owned.Sync(ctx, s.Leader(), r, job); err != nil {
			return err
		}
	}
	if job != nil {
		if err := s.AbandonRestores(ctx, job.GetNamespace(), job.GetName()); err != nil {
			return err
		}
		if err := owned.Delete(ctx, s.Leader(), r, job.GetName()); err != nil {
			return err
		}
	}
	if err := owned.DeleteResource(ctx, s.Leader(), r, networkkind.FloatingIP, floatingName(r)); err != nil {
		return err
	}
	s.uploads.delete(d.resolved.GetId())
	if err := s.discardImport(ctx, d); err != nil {
		return err
	}
	if err := s.discardFailed(ctx, d); err != nil {
		return err
	}
	if err := s.keepDefinition(ctx, d); err != nil {
		return err
	}
	return s.recycleVolumes(ctx, d)
}
