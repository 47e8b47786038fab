package image

import (
	"context"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// expiryRetry is the delay after a failed deletion.
const expiryRetry = 10 * time.Second

// runExpiry deletes the images that no job has used by their expiry time, such as the disks of a clone
// whose client crashed. It returns when ctx is cancelled.
func (a *Service) runExpiry(ctx context.Context) {
	for ctx.Err() == nil {
		watch := a.Store.Watch(state.Topic{Table: state.TableImages})
		var due <-chan time.Time
		if next := a.expire(ctx, time.Now()); !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-watch.C:
		case <-due:
		case <-ctx.Done():
		}
		watch.Close()
	}
}

// expire deletes the images that have expired, and returns when to run again, or the zero time.
func (a *Service) expire(ctx context.Context, now time.Time) (next time.Time) {
	for i := range a.Store.View().Images("") {
		if i.GetExpireTime() == nil {
			continue
		}
		at := i.GetExpireTime().AsTime()
		if !at.After(now) {
			err := a.deleteImages(ctx, &berthv1.ImageDeleted{Namespace: i.GetNamespace(), Name: i.GetName(), Digests: []string{i.GetDigest()}, Expired: true})
			if err == nil {
				continue
			}
			a.Log.Warn("cannot delete an unused image", "namespace", i.GetNamespace(), "image", i.GetName(), "error", err)
			at = now.Add(expiryRetry)
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}
