package backup

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

const (
	// listTimeout limits a listing, and how long due times wait for one.
	listTimeout = 5 * time.Minute
	// The delay after a failed listing grows from firstListRetry to listTimeout.
	firstListRetry = 2 * time.Second
	// listingsPerTarget limits the concurrent listings, which all run on one node.
	listingsPerTarget = 4
)

// latestBackups holds the outcome of each VM's last backup, on the leader. The targets are the durable record.
// A new leader lists a namespace's backups when it is first asked about one of its VMs.
type latestBackups struct {
	mu       sync.Mutex
	byVM     map[string]latestBackup
	listings map[repository]listing
	// firstDue has the time at which the leader first saw that data without a backup was due, by subject.id.
	firstDue map[string]time.Time
	// list starts a listing, and does not wait. It is nil on a follower.
	list func(repository)
}

type repository struct{ namespace, target string }

type listing struct {
	// requested is the time of the first request.
	requested time.Time
	answered  bool
	// retry is zero unless the last listing has failed.
	retry time.Time
}

type latestBackup struct {
	newest, attempt time.Time
	fault           string
	// stoppedAs is the result of powerOf if the newest backup is of the stopped VM.
	stoppedAs string
}

// powerOf returns a value that changes whenever an allocation's VM is started or stopped.
func powerOf(alloc *berthv1.Alloc) string {
	return fmt.Sprint(alloc.GetId(), "/", alloc.GetPower().GetSequence())
}

// Newest returns what the leader knows about the backups of an allocation's VM, or nil. It does no I/O.
// After a change of leader, backups at targets appear within seconds of the first call.
func (a *Service) Newest(alloc *berthv1.Alloc, task string) *berthv1.VMBackupStatus {
	view := a.Store.View()
	for target := range view.Resources(storagekind.BackupTarget.Name, "") {
		a.latest.awaits(alloc.GetNamespace(), target.GetName())
	}
	b := a.latest.get(backupVMName(alloc, task), ownSince(view.JobVersion(alloc.GetNamespace(), alloc.GetJob(), 1)))
	switch {
	case !b.newest.IsZero():
		return &berthv1.VMBackupStatus{Time: timestamppb.New(b.newest), Error: b.fault}
	case b.fault != "":
		return &berthv1.VMBackupStatus{Error: b.fault}
	}
	return nil
}

// ownSince returns the time before which backups belong to a namesake, given a job's first version or nil.
// The backups of the kind vm are named by the VM's ID, and a recovered VM is older than its job.
func ownSince(first *berthv1.Job) time.Time {
	if first.OwnedByVM() {
		return time.Unix(0, 0)
	}
	return first.GetSubmitTime().AsTime()
}

// awaits reports whether the first listing of a namespace's backups at a target is still worth waiting for. It
// requests the listing if that is needed.
func (l *latestBackups) awaits(namespace, target string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list == nil {
		return true
	}
	key := repository{namespace, target}
	x, known := l.listings[key]
	if !known {
		x.requested = time.Now()
	}
	if !known || !x.retry.IsZero() && time.Now().After(x.retry) {
		x.retry = time.Time{}
		l.listings[key] = x
		l.list(key)
	}
	return !x.answered && time.Since(x.requested) < listTimeout
}

// listed reports whether a listing of a namespace's backups at a target has succeeded.
func (l *latestBackups) listed(namespace, target string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.listings[repository{namespace, target}].answered
}

// dueSince returns due, which is zero without a schedule. For data without a backup, the result is no earlier than
// the leader's first notice of it, because the policy may be much newer than the data.
func (l *latestBackups) dueSince(id string, due time.Time, backedUp bool) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if due.IsZero() || backedUp {
		delete(l.firstDue, id)
		return due
	}
	first, known := l.firstDue[id]
	if now := time.Now(); !known && l.list != nil && !now.Before(due) {
		first, l.firstDue[id] = now, now
	}
	if first.After(due) {
		return first
	}
	return due
}

// get returns what has happened to a VM's backups since a time.
func (l *latestBackups) get(vm string, since time.Time) latestBackup {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.byVM[vm]
	if b.newest.Before(since) {
		b.newest = time.Time{}
	}
	if b.attempt.Before(since) {
		b.fault = ""
	}
	return b
}

func (l *latestBackups) update(vm string, edit func(*latestBackup)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byVM != nil { // nil on a follower
		b := l.byVM[vm]
		edit(&b)
		l.byVM[vm] = b
	}
}

// noteBackup records the outcome of an attempt. created is nil if it has failed. began is from the leader's clock, so
// that the schedule does not depend on the node's.
func (l *latestBackups) noteBackup(vm string, alloc *berthv1.Alloc, began time.Time, created *berthv1.Backup, err error) {
	l.update(vm, func(b *latestBackup) {
		b.attempt, b.fault = time.Now(), ""
		if err != nil {
			b.fault = problem.From(err).Reason
		} else if omitted := created.GetOmittedDisks(); len(omitted) > 0 {
			b.fault = "the backup omits these volumes: " + strings.Join(omitted, ", ")
		}
		if created == nil {
			return
		}
		if b.newest, b.stoppedAs = began, ""; alloc.Stopped() {
			b.stoppedAs = powerOf(alloc)
		}
	})
}

// noteListing records the result of a listing.
func (l *latestBackups) noteListing(key repository, backups []*berthv1.StoredBackup, complete bool) {
	for _, stored := range backups {
		if stored.GetKind() != kindVM || stored.GetDamaged() {
			continue
		}
		l.update(key.namespace+"/"+stored.GetName(), func(b *latestBackup) {
			if taken := stored.GetCreateTime().AsTime(); taken.After(b.newest) {
				b.newest = taken
			}
		})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.listings[key]
	if x.answered = complete; !complete {
		x.retry = time.Now().Add(min(max(time.Since(x.requested)/2, firstListRetry), listTimeout))
	}
	l.listings[key] = x
}

// reset drops all records. list is nil unless the server is the leader.
func (l *latestBackups) reset(list func(repository)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byVM, l.listings, l.list = nil, map[repository]listing{}, list; list != nil {
		l.byVM = map[string]latestBackup{}
	}
	l.firstDue = map[string]time.Time{}
}

// runListings performs the requested listings until ctx is cancelled. A hung target delays only its own.
func (a *Service) runListings(ctx context.Context) {
	var running sync.WaitGroup
	var turns slots
	a.latest.reset(func(key repository) {
		running.Go(func() {
			release, err := turns.acquire(ctx, key.target, listingsPerTarget)
			if err != nil {
				return
			}
			defer release()
			backups, err := a.listRepository(ctx, key)
			a.latest.noteListing(key, backups, err == nil)
		})
	})
	<-ctx.Done()
	a.latest.reset(nil)
	running.Wait()
}

// listRepository returns a namespace's own backups at a target.
func (a *Service) listRepository(ctx context.Context, key repository) ([]*berthv1.StoredBackup, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	listed, err := a.volumes.Stored(ctx, volumes.StoredQuery{Namespace: key.namespace, Target: key.target, MayRead: func(string) bool { return true }})
	return listed.GetBackups(), err
}
