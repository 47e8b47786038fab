package volumes

import (
	"cmp"
	"context"
	"math"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A backup deletes the older ones of its volume or VM only if no other backup is using the repository. Where
// backups always overlap, the leader lets one whose retention is overdue run alone.

const (
	// Retention is overdue after overdueCount deferrals in a row, the first of which is overdueAge old.
	overdueCount, overdueAge = 3, time.Hour
	// turnWait limits how long a backup waits for others. It then runs together with them.
	turnWait = 2 * time.Minute
	// turnPause follows a vain wait to run alone, so that one long backup does not keep delaying the others.
	turnPause = 15 * time.Minute
	// allTurns is the weight of a backup that runs alone.
	allTurns = math.MaxInt32
)

// turns orders the backups to one repository.
type turns struct {
	running *semaphore.Weighted

	mu        sync.Mutex
	deferrals map[string]deferral // by source
	// One backup at a time is chosen to run alone, and none before pausedUntil.
	chosen      bool
	pausedUntil time.Time
}

type deferral struct {
	first time.Time
	count int
}

// InTurn calls backUp, which backs up a source to a namespace's repository, and reports whether retention was
// deferred. It runs on the leader.
func (m *Manager) InTurn(ctx context.Context, access *berthv1.BackupAccess, namespace, source string, backUp func() (deferred bool, err error)) error {
	t := m.turnsOf(access, namespace)
	chosen, weight := t.choose(source), int64(1)
	if chosen {
		weight = allTurns
	}
	waiting, cancel := context.WithTimeout(ctx, turnWait)
	defer cancel()
	acquired := t.running.Acquire(waiting, weight) == nil
	if acquired {
		defer t.running.Release(weight)
	} else if t.running.TryAcquire(1) {
		defer t.running.Release(1)
	}
	if chosen {
		defer t.endChosen(source, acquired)
	}
	deferred, err := backUp()
	if err == nil {
		t.note(source, deferred)
	}
	return err
}

func (m *Manager) turnsOf(access *berthv1.BackupAccess, namespace string) *turns {
	stored, _ := m.backupTurns.LoadOrStore(strings.TrimSuffix(access.GetTarget().GetLocation(), "/")+"/"+namespace,
		&turns{running: semaphore.NewWeighted(allTurns), deferrals: map[string]deferral{}})
	t, _ := stored.(*turns)
	return t
}

// choose reports whether a source's backup is to run alone.
func (t *turns) choose(source string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.deferrals[source]; t.chosen || d.count < overdueCount || time.Since(d.first) < overdueAge || time.Now().Before(t.pausedUntil) {
		return false
	}
	t.chosen = true
	return true
}

// endChosen lets another backup be chosen. One that has run alone has had its turn, whatever its outcome.
func (t *turns) endChosen(source string, ranAlone bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.chosen = false; ranAlone {
		delete(t.deferrals, source)
	} else {
		t.pausedUntil = time.Now().Add(turnPause)
	}
}

// note records whether a backup has deferred its retention.
func (t *turns) note(source string, deferred bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.deferrals[source]; deferred {
		t.deferrals[source] = deferral{cmp.Or(d.first, time.Now()), d.count + 1}
	} else {
		delete(t.deferrals, source)
	}
}
