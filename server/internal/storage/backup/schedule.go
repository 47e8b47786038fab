package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// backupPoll is how often a job with a backup schedule is checked for new VMs.
	backupPoll = time.Minute
	// backupRetry is the delay after a failed scheduled backup.
	backupRetry   = 5 * time.Minute
	backupTimeout = 24 * time.Hour
	backupWorkers = 8
	// stoppedInterval spaces the backups of a stopped VM, which read its volumes completely. It is less than a
	// day, so that a daily schedule is unaffected.
	stoppedInterval = 12 * time.Hour
)

// withTarget adds the access to a backup target to an order whose place names one.
func (s backupService) withTarget(order *berthv1.StreamOrder) error {
	ref := cmp.Or(order.GetListBackups(), order.GetVerifyBackup(), order.GetStageBackup(), order.GetCapture().GetBackup())
	place := cmp.Or(ref.GetPlace(), order.GetBackup().GetRequest().GetPlace(), order.GetRestore().GetPlace())
	name, ok := strings.CutPrefix(place, berthv1.TargetPlacePrefix)
	if !ok {
		return nil
	}
	namespace, _, ok := strings.Cut(cmp.Or(ref.GetMachine(), order.GetBackup().GetMachine(), order.GetRestore().GetMachine()), "/")
	if !ok {
		return problem.New(problem.Invalid, "machine", "a backup target needs the name of a VM").WithRemedy("specify namespace/job.group[0]/task")
	}
	var err error
	order.BackupAccess, err = s.a.volumes.BackupAccess(s.a.Store.View(), namespace, name)
	return err
}

// vmBackups holds what the leader knows about the scheduled backups of VMs. The targets are the
// durable record, and a new leader asks them.
type vmBackups struct {
	byJob sync.Map // controller.Key to map[string]vmBackup, by VM; a map is not changed once stored
}

type vmBackup struct {
	// place and alloc are those of the last listing. A new allocation may run another VM.
	place, alloc       string
	newest, due, retry time.Time
	// stopped is set if the newest backup is of the stopped VM, which has not run since.
	stopped bool
}

// next returns when the next backup is due.
func (b vmBackup) next(schedule *cron.Schedule, alloc *berthv1.Alloc) time.Time {
	if b.stopped {
		return schedule.Next(b.newest.Add(stoppedInterval))
	}
	return schedule.Next(cmp.Or(b.newest, alloc.GetCreateTime().AsTime()))
}

func hasBackupSchedule(job *berthv1.Job) bool {
	for _, g := range job.GetGroups() {
		if g.GetBackup().GetSchedule() != "" {
			return !job.GetStopped()
		}
	}
	return false
}

// RunBackups creates the scheduled backups of VMs until ctx is cancelled. The leader runs it in each term.
func (a *Service) RunBackups(ctx context.Context) {
	defer a.vmBackups.byJob.Clear()
	var listings sync.WaitGroup
	defer listings.Wait()
	listings.Go(func() { a.runListings(ctx) })
	add := func(job *berthv1.Job, add func(controller.Key)) {
		if hasBackupSchedule(job) {
			add(controller.Key{Namespace: job.GetNamespace(), Name: job.GetName()})
		}
	}
	feed := controllers.Feed[controller.Key]{
		Store: a.Store, Tables: []state.Table{state.TableJobs},
		All: func(view *state.View, to func(controller.Key)) {
			for job := range view.Jobs("", "") {
				add(job, to)
			}
		},
		Changed: func(c *state.Change, to func(controller.Key)) {
			job, _ := c.Item().(*berthv1.Job)
			add(job, to)
		},
	}
	c := controller.Controller[controller.Key]{
		Name: "vm-backups", Log: a.Log, Workers: backupWorkers,
		Reconcile: backupService{a: a}.reconcileJob, Sources: []controller.Source[controller.Key]{feed.Run},
	}
	c.Run(ctx)
}

// reconcileJob backs up the running VMs of a job that are due, one after another.
func (s backupService) reconcileJob(ctx context.Context, key controller.Key) (again time.Duration, err error) {
	view := s.a.Store.View()
	job := view.Job(key.Namespace, key.Name)
	if !hasBackupSchedule(job) {
		s.a.vmBackups.byJob.Delete(key)
		return 0, nil
	}
	stored, _ := s.a.vmBackups.byJob.Load(key)
	known, _ := stored.(map[string]vmBackup)
	current, again := map[string]vmBackup{}, backupPoll
	for alloc := range view.AllocsByJob(key.Namespace, key.Name) {
		g := job.GroupNamed(alloc.GetGroup())
		schedule, invalid := cron.Parse([]string{g.GetBackup().GetSchedule()}, "UTC")
		if invalid != nil || !alloc.Wanted() || alloc.GetIncoming() || alloc.Terminal() {
			continue
		}
		for _, t := range g.GetTasks() {
			if name := backupVMName(alloc, t.GetName()); t.HasPersistentDisks() || len(t.VolumeDisks()) > 0 {
				b, failure := s.reconcileVM(ctx, known[name], alloc, t.GetName(), placeOf("", g), schedule)
				if failure != nil {
					b.retry, err = time.Now().Add(backupRetry), errors.Join(err, problem.New(problem.KindOf(failure), "", "backing up %s: %w", name, failure))
				}
				if current[name] = b; time.Until(b.due) > 0 {
					again = min(again, time.Until(b.due))
				}
			}
		}
	}
	s.a.vmBackups.byJob.Store(key, current)
	return again, err
}

func (s backupService) reconcileVM(ctx context.Context, b vmBackup, alloc *berthv1.Alloc, task, place string, schedule *cron.Schedule) (vmBackup, error) {
	ctx, cancel := context.WithTimeout(ctx, backupTimeout)
	defer cancel()
	b.stopped = b.stopped && alloc.Stopped()
	canRun := alloc.GetStatus() == berthv1.Alloc_running && !time.Now().Before(b.retry)
	var err error
	if (b.place != place || b.alloc != alloc.GetId()) && canRun {
		var listed *berthv1.ListBackupsResponse
		if listed, err = s.ListBackups(ctx, &berthv1.BackupRef{AllocId: alloc.GetId(), Task: task, Place: place}); err == nil {
			b = vmBackup{place: place, alloc: alloc.GetId()}
		}
		for _, backup := range listed.GetBackups() {
			if !backup.GetOtherVm() && !backup.GetForeign() && backup.GetBroken() == "" {
				b.newest = backup.GetTime().AsTime()
			}
		}
	}
	if b.due = b.next(schedule, alloc); err != nil || !canRun || b.due.IsZero() || time.Now().Before(b.due) {
		return b, err
	}
	began := time.Now()
	err = preferFrozen(ctx, func(frozen bool) error {
		return s.backUp(ctx, &berthv1.BackupAllocRequest{AllocId: alloc.GetId(), Task: task, Consistent: frozen}, func(*berthv1.StreamFrame) error { return nil })
	})
	if err == nil {
		b.newest, b.stopped = began, alloc.Stopped()
		b.due = b.next(schedule, alloc)
	}
	return b, err
}

// preferFrozen backs up a frozen guest. The guest may have no agent, so a failure is followed by an attempt
// without the freeze, unless the target has caused it.
func preferFrozen(ctx context.Context, backUp func(frozen bool) error) error {
	err := backUp(true)
	if err == nil || ctx.Err() != nil || slices.Contains([]string{"target", "repository", "location", "credentials"}, problem.From(err).Field) {
		return err
	}
	return backUp(false)
}

var (
	vmBackupAge     = prometheus.NewDesc("berth_vm_backup_age_seconds", "Age of a VM's newest scheduled backup.", []string{"namespace", "vm"}, nil)
	vmBackupOverdue = prometheus.NewDesc("berth_vm_backup_overdue_seconds", "Time since a VM's scheduled backup became due, or 0.", []string{"namespace", "vm"}, nil)
)

// collector returns the metrics of the VMs in the namespaces that mayRead accepts.
func (v *vmBackups) collector(mayRead func(namespace string) bool) prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		for _, stored := range v.byJob.Range {
			vms, _ := stored.(map[string]vmBackup)
			for name, b := range vms {
				namespace, vm, _ := strings.Cut(name, "/")
				if !b.newest.IsZero() && mayRead(namespace) {
					ch <- prometheus.MustNewConstMetric(vmBackupAge, prometheus.GaugeValue, time.Since(b.newest).Seconds(), namespace, vm)
				}
				if !b.due.IsZero() && mayRead(namespace) {
					ch <- prometheus.MustNewConstMetric(vmBackupOverdue, prometheus.GaugeValue, max(0, time.Since(b.due).Seconds()), namespace, vm)
				}
			}
		}
	})
}
