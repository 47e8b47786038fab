package balancer

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/berthd/berth/internal/engine/haproxy"
)

// worker is one HAProxy process. A reload starts a new one with its own counters.
type worker struct {
	pid int
	// pin keeps an old worker from exiting before its final sample.
	pin io.Closer
	// adopted reports whether a previous agent has counted the worker's traffic so far.
	adopted  bool
	stats    map[haproxy.Key]haproxy.Stat // the last sample
	denied   map[haproxy.Denial]uint64    // at the last sample
	statuses map[haproxy.Status]uint64    // at the last sample
	// synced is the configuration that the worker is known to have, or nil.
	synced *haproxy.Config

	listeners, inbound map[string]string
	backends           map[string]haproxy.Backend
	servers            map[string]haproxy.Server // by name, including the disabled ones
}

// learn records the meaning of the names in a configuration that the worker has.
func (w *worker) learn(config *haproxy.Config) {
	if w.servers == nil {
		w.backends, w.servers = map[string]haproxy.Backend{}, map[string]haproxy.Server{}
	}
	w.listeners, w.inbound = config.Listeners, config.Inbound
	for _, b := range config.Backends {
		w.backends[b.Name] = b
		for _, s := range b.Servers {
			w.servers[s.Name] = s
		}
	}
}

func (w *worker) unpin() {
	if w.pin != nil {
		w.pin.Close()
	}
}

// idle reports whether the worker had no connection at the last sample.
func (w *worker) idle() bool {
	for _, stat := range w.stats {
		if stat.Active > 0 {
			return false
		}
	}
	return true
}

func (r *replica) workers() []*worker {
	if r.newest == nil {
		return nil
	}
	return append([]*worker{r.newest}, r.old...)
}

func (r *replica) unpinAll() {
	for _, w := range r.workers() {
		w.unpin()
	}
}

// limitWorkers keeps old workers from exhausting the task's memory.
func (r *replica) limitWorkers(ctx context.Context) {
	r.limited = time.Now()
	if ended, err := r.client.LimitWorkers(ctx, r.memoryMiB.Load()); err != nil {
		r.log.Warn("cannot limit the memory of HAProxy's old workers", "error", err)
	} else if ended > 0 {
		r.log.Warn("closed the connections of HAProxy's oldest workers; more memory keeps them longer", "workers", ended)
	}
}

// track notices a new worker. After an agent restart, it also finds the old ones.
func (r *replica) track(ctx context.Context, info haproxy.Info) error {
	if r.newest != nil && r.newest.pid == info.PID {
		return nil
	}
	add := func(pid int) *worker {
		w := &worker{pid: pid, adopted: r.adopt}
		w.learn(r.config)
		return w
	}
	if r.newest != nil {
		r.old = append(r.old, r.newest)
	} else if r.adopt {
		processes, err := r.client.Processes(ctx)
		if err != nil {
			return err
		}
		for _, pid := range processes.Workers {
			if pid != info.PID {
				r.old = append(r.old, add(pid))
			}
		}
	}
	r.newest = add(info.PID)
	if r.adopt {
		r.adopt = false
		return r.sample(ctx)
	}
	return nil
}

// sample adds the workers' counters to the traffic, and releases old workers that have finished.
func (r *replica) sample(ctx context.Context) error {
	if r.newest == nil {
		return errors.New("HAProxy has not started")
	}
	// The process ID keeps the counters of two workers apart, even during a reload.
	var failed error
	finished := map[*worker]bool{}
	for _, w := range r.workers() {
		r.countStatuses(ctx, w) // first, so that the requests include the failed calls
		stats, err := r.client.Stats(ctx, w.pid)
		if err != nil {
			processes, listErr := r.client.Processes(ctx)
			if finished[w] = w != r.newest && listErr == nil && !slices.Contains(processes.Workers, w.pid); !finished[w] {
				failed = err
			}
			continue
		}
		r.countDenied(ctx, w)
		if w.adopted {
			w.stats, w.adopted = stats, false
		}
		r.count(w, stats)
		w.stats = stats
		finished[w] = w != r.newest && w.idle()
	}
	r.old = slices.DeleteFunc(r.old, func(w *worker) bool {
		if finished[w] {
			w.unpin()
		}
		return finished[w]
	})
	r.measure()
	r.reportChecks()
	return failed
}
