package agent

import (
	"context"
	"sync"
	"time"

	"github.com/berthd/berth/drivers/storage"
)

// storageTimeout is the timeout for probing shared storage, which may hang indefinitely.
const storageTimeout = 5 * time.Second

// storageProber probes the shared storage.
type storageProber struct {
	dirs map[string]string

	mu       sync.Mutex
	inFlight map[string]chan error // probes in flight
}

// attributes returns "storage.<name>" = "true" for usable storage, and "storage.<name>.reason" for
// the rest.
func (s *storageProber) attributes(ctx context.Context) map[string]string {
	all := map[string]string{}
	ctx, cancel := context.WithTimeout(ctx, storageTimeout)
	defer cancel()
	for name, answer := range s.fingerprint() {
		reason := ""
		select {
		case err := <-answer:
			if err != nil {
				reason = err.Error()
			}
			s.mu.Lock()
			delete(s.inFlight, name)
			s.mu.Unlock()
		case <-ctx.Done():
			reason = s.dirs[name] + " is not responding"
		}
		if all["storage."+name] = "true"; reason != "" {
			all["storage."+name], all["storage."+name+".reason"] = "false", reason
		}
	}
	return all
}

// fingerprint starts a probe for each storage that has none in flight. A hung probe returns when the
// storage responds.
func (s *storageProber) fingerprint() map[string]chan error {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]chan error{}
	for name, dir := range s.dirs {
		answer := s.inFlight[name]
		if answer == nil {
			answer = make(chan error, 1)
			s.inFlight[name] = answer
			go func() {
				_, err := storage.Open(dir, name)
				answer <- err
			}()
		}
		all[name] = answer
	}
	return all
}
