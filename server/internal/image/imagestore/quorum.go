package imagestore

import (
	"context"
	"sync"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Replicate returns once a majority of the live servers have a file that this server has.
func (k *Keeper) Replicate(ctx context.Context, digest string) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx) // the remaining servers continue to copy
	defer cancel()
	others := k.cfg.Others()
	results := make(chan error, len(others))
	for _, conn := range others {
		calls.Go(func() {
			_, err := berthv1.NewInternalServiceClient(conn).CopyImage(ctx, &berthv1.FetchImageRequest{Digest: digest})
			results <- err
		})
	}
	copies, needed := 1, (len(others)+1)/2+1
	var cause *problem.Error
	for pending := len(others); copies < needed; pending-- {
		if pending == 0 {
			kind := problem.Unavailable
			if cause.Kind == problem.Exhausted {
				kind = cause.Kind
			}
			return problem.New(kind, "", "only %d of %d servers could store %s: %s", copies, len(others)+1, digest, cause.Reason).
				WithRemedy("check the servers' disks and connections, and push again")
		}
		if err := <-results; err == nil {
			copies++
		} else if cause == nil || cause.Kind != problem.Exhausted {
			cause = problem.From(err)
		}
	}
	return nil
}

// Copy fetches a file that the state does not name yet. It is the other side of Replicate.
func (k *Keeper) Copy(ctx context.Context, digest string) error {
	if k.cfg.Files.path(digest) == "" {
		return problem.New(problem.Invalid, "digest", "invalid digest %.100q", digest)
	}
	return k.fetch(ctx, digest)
}
