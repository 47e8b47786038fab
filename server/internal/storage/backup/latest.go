package backup

import (
	"context"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// latestBackups holds the outcome of each VM's last backup, on the leader. The targets are the durable record.
// A new leader lists a namespace's backups when it is first asked about one of its VMs.
type latestBackups struct {
	mu   sync.Mutex
	byVM map[string]latestBackup
	// listAfter has the namespaces that have been listed. The time is zero unless the listing has failed.
	listAfter map[string]time.Time
	// wanted carries the namespaces to list.
	wanted chan string
}

type latestBackup struct {
	newest, attempt time.Time
	fault           string
}

// maxWanted limits the namespaces that wait to be listed. Others are requested again by the next call.
const maxWanted = 256

// Newest returns what the leader knows about the backups of an allocation's VM, or nil. It does no I/O.
// After a change of leader, backups at targets appear within seconds of the first call.
func (a *Service) Newest(alloc *berthv1.Alloc, task string) *berthv1.VMBackupStatus {
	return a.latest.get(backupVMName(alloc, task), ownSince(a.Store.View().JobVersion(alloc.GetNamespace(), alloc.GetJob(), 1)))
}

// ownSince returns the time before which backups belong to a namesake, given a job's first version or nil.
// The backups of the kind vm are named by the VM's ID, and a recovered VM is older than its job.
func ownSince(first *berthv1.Job) time.Time {
	if first.OwnedByVM() {
		return time.Unix(0, 0)
	}
	return first.GetSubmitTime().AsTime()
}

func (l *latestBackups) get(vm string, since time.Time) *berthv1.VMBackupStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	namespace, _, _ := strings.Cut(vm, "/")
	if after, listed := l.listAfter[namespace]; !listed || !after.IsZero() && time.Now().After(after) {
		select {
		case l.wanted <- namespace: // nil on a follower
			l.listAfter[namespace] = time.Time{}
		default:
		}
	}
	b, status := l.byVM[vm], &berthv1.VMBackupStatus{}
	if !b.newest.Before(since) {
		status.Time = timestamppb.New(b.newest)
	}
	if !b.attempt.Before(since) {
		status.Error = b.fault
	}
	if status.GetTime() == nil && status.GetError() == "" {
		return nil
	}
	return status
}

// note records a backup, a failed attempt, or both. taken is zero if there is no new backup, and attempt is
// zero for a backup that a listing has found.
func (l *latestBackups) note(vm string, taken, attempt time.Time, fault string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.byVM[vm]
	if taken.After(b.newest) {
		b.newest = taken
	}
	if !attempt.IsZero() {
		b.attempt, b.fault = attempt, fault
	}
	if l.byVM != nil { // nil on a follower
		l.byVM[vm] = b
	}
}

// noteBackup records the outcome of an attempt. b is nil if it has failed.
func (l *latestBackups) noteBackup(vm string, b *berthv1.Backup, err error) {
	var taken time.Time
	fault := ""
	if b != nil {
		taken = b.GetTime().AsTime()
	}
	if err != nil {
		fault = problem.From(err).Reason
	} else if omitted := b.GetOmittedDisks(); len(omitted) > 0 {
		fault = "the backup omits these volumes: " + strings.Join(omitted, ", ")
	}
	l.note(vm, taken, time.Now(), fault)
}

// reset forgets everything. wanted is nil unless the server is the leader.
func (l *latestBackups) reset(wanted chan string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byVM, l.listAfter, l.wanted = nil, map[string]time.Time{}, wanted; wanted != nil {
		l.byVM = map[string]latestBackup{}
	}
}

// runListings lists the backups of the namespaces that Newest asks for, until ctx is cancelled.
func (a *Service) runListings(ctx context.Context) {
	wanted := make(chan string, maxWanted)
	a.latest.reset(wanted)
	defer a.latest.reset(nil)
	for {
		select {
		case <-ctx.Done():
			return
		case namespace := <-wanted:
			limited, cancel := context.WithTimeout(ctx, backupRetry)
			listed, err := a.volumes.Stored(limited, volumes.StoredQuery{Namespace: namespace, MayRead: func(string) bool { return true }})
			cancel()
			for _, b := range listed.GetBackups() {
				if b.GetKind() == "vm" && !b.GetDamaged() {
					a.latest.note(namespace+"/"+b.GetName(), b.GetCreateTime().AsTime(), time.Time{}, "")
				}
			}
			if err != nil || len(listed.GetWarnings()) > 0 {
				a.latest.mu.Lock()
				a.latest.listAfter[namespace] = time.Now().Add(backupRetry)
				a.latest.mu.Unlock()
			}
		}
	}
}
