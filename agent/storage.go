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
	for name, result := range s.startProbes() {
		reason := ""
		select {
		case err := <-result:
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

// startProbes starts a probe for each storage that has none in flight. A hung probe returns when the
// storage responds.
func (s *storageProber) startProbes() map[string]chan error {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]chan error{}
	for name, dir := range s.dirs {
		result := s.inFlight[name]
		if result == nil {
			result = make(chan error, 1)
			s.inFlight[name] = result
			go func() {
				_, err := storage.Open(dir, name)
				result <- err
			}()
		}
		all[name] = result
	}
	return all
}
