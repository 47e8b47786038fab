package network

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

const (
	// permitPrefix starts the name of an allocation's permit file. The standby process serves an
	// endpoint only while its permit exists, and locks the permit for as long as it listens.
	permitPrefix = "dns-standby-"
	// standbyTimeout limits each wait for the standby process, in case it hangs.
	standbyTimeout = 10 * time.Second
)

// standby manages the process that takes over the allocations' resolvers when the agent exits or
// crashes. The process starts with the first allocation.
type standby struct {
	mu        sync.Mutex
	pipe      *os.File
	endpoints map[string]standbyUpdate // by allocation ID
}

// standbyUpdate is a message to the standby process. An empty Permit removes the allocation.
type standbyUpdate struct {
	Alloc    string   `json:"alloc"`
	Permit   string   `json:"permit"`
	Endpoint endpoint `json:"endpoint"`
}

// add registers an endpoint, and starts the process if it is not running.
func (s *standby) add(a *attachment, e endpoint) error {
	u := standbyUpdate{Alloc: a.id, Permit: a.path(permitPrefix + rand.Text()), Endpoint: e}
	if err := os.WriteFile(u.Permit, nil, 0o600); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endpoints == nil {
		s.endpoints = map[string]standbyUpdate{}
	}
	s.endpoints[a.id] = u
	if s.send(u) == nil {
		return nil
	}
	return s.start()
}

func (s *standby) remove(allocID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.endpoints, allocID)
	_ = s.send(standbyUpdate{Alloc: allocID}) // best effort: an endpoint without a permit is not served
}

// activate closes the pipe, which makes the standby process take over as if the agent had exited.
func (s *standby) activate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pipe.Close()
	s.pipe, s.endpoints = nil, nil
}

// send writes an update to the standby process. It fails if no process is running.
func (s *standby) send(u standbyUpdate) error {
	if err := s.pipe.SetWriteDeadline(time.Now().Add(standbyTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(s.pipe).Encode(u)
}

func (s *standby) start() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	s.pipe.Close()
	s.pipe = w
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{standbyName}, Env: []string{"GOMAXPROCS=1"},
		Stdin: r, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := errors.Join(cmd.Start(), r.Close()); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // the process normally outlives the agent
	for _, u := range s.endpoints {
		if err := s.send(u); err != nil {
			return err
		}
	}
	return nil
}

// revokePermits deletes the permits in an allocation's state directory, and waits until the standby
// process of any earlier agent has released the resolver's address.
func revokePermits(dir string) {
	entries, _ := os.ReadDir(dir) // a new allocation has no directory
	for _, entry := range entries {
		if ok, _ := filepath.Match(permitPrefix+"*", entry.Name()); !ok {
			continue
		}
		permit, err := os.Open(filepath.Join(dir, entry.Name()))
		if err != nil {
			continue
		}
		_ = os.Remove(permit.Name()) // on failure, the resolver reports that its address is in use
		for start := time.Now(); !tryLock(permit) && time.Since(start) < standbyTimeout; {
			time.Sleep(5 * time.Millisecond)
		}
		permit.Close()
	}
}

func tryLock(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}
