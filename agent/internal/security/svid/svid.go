// Package svid is the hook that provides a task's X.509 SPIFFE identity, as files and through the SPIFFE
// Workload API. Both are in the task's secrets directory, which no other task can reach, so the API needs
// no further attestation. The servers issue and renew the identity, and send it through the catalog.
package svid

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// svidFile has both the chain and the key, so that a reader never gets a mismatched pair.
	svidFile   = "svid.pem"
	bundleFile = "bundle.pem"
	socketFile = "spiffe.sock"
	// socketMount is where a task sees its socketDir.
	socketMount = "/run/spiffe"

	maxFileSize = 64 << 10
	writeRetry  = 30 * time.Second
	slowAfter   = 5 * time.Second // delay before a task event reports the wait for the first identity
)

// Hook provides identities.
type Hook struct {
	hook.SetupOnly
	Catalog *discovery.Catalog

	sources sync.Map // task ID to *source
}

// source holds a task's current identity.
type source struct {
	mu      sync.Mutex
	svid    *berthv1.SVID // nil before the first
	changed chan struct{} // closed when svid is replaced
}

func (s *source) get() (_ *berthv1.SVID, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.svid, s.changed
}

func (s *source) set(svid *berthv1.SVID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.changed)
	s.svid, s.changed = svid, make(chan struct{})
}

// Name implements hook.Hook.
func (*Hook) Name() string { return "x509 identity" }

// PerTask implements hook.PerTask.
func (*Hook) PerTask() {}

// Setup waits for the task's first identity. A restart can use the previous one, so it does not depend on
// the servers.
func (h *Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	if !t.Spec.GetIdentity().GetX509() {
		return hook.Result{}, nil
	}
	s, err := h.source(t)
	if err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	for slow := time.After(slowAfter); ; {
		svid, changed := s.get()
		if svid != nil {
			return result(t), write(t, svid)
		}
		select {
		case <-changed:
		case <-slow:
			t.Event("waiting", "waiting for an X.509 identity from the servers")
		case <-ctx.Done():
			return hook.Result{}, ctx.Err()
		}
	}
}

func result(t *hook.Task) (r hook.Result) {
	dir := t.Resolved.Dirs.Secrets
	r.Env = map[string]string{"BERTH_SVID_FILE": filepath.Join(dir, svidFile), "BERTH_BUNDLE_FILE": filepath.Join(dir, bundleFile)}
	if own := socketDir(t); own != "" {
		r.Mounts, dir = []drivers.Mount{{Source: own, Destination: socketMount, ReadOnly: true}}, socketMount
	} else if driver := t.Spec.GetDriver(); driver == "exec" || driver == "container" {
		dir = "/secrets" // these drivers translate paths, but not URLs
	}
	r.Env["SPIFFE_ENDPOINT_SOCKET"] = "unix://" + filepath.Join(dir, socketFile)
	return r
}

// socketDir returns the directory of a second socket for a container in a user namespace, or "". Before Linux 6.3,
// such a container sees its secrets through bindfs, which does not pass connections.
func socketDir(t *hook.Task) string {
	if !t.Group.GetUserNamespace() || t.Spec.GetDriver() != "container" {
		return ""
	}
	return filepath.Join(t.StateDir, t.Spec.GetName())
}

// Recover resumes renewals and the Workload API.
func (h *Hook) Recover(_ context.Context, t *hook.Task) (err error) {
	if t.Spec.GetIdentity().GetX509() {
		_, err = h.source(t)
	}
	return err
}

// Refresh writes the latest identity.
func (h *Hook) Refresh(_ context.Context, t *hook.Task, _ drivers.Driver) (next hook.Refreshed, _ error) {
	if !t.Spec.GetIdentity().GetX509() {
		return next, nil
	}
	s, err := h.source(t)
	if err == nil {
		svid, _ := s.get()
		err = write(t, svid)
	}
	if err != nil {
		t.Progress("identity failed", "cannot renew the X.509 identity: "+err.Error())
		next.Next = time.Now().Add(writeRetry)
	}
	return next, nil
}

// write updates the files, unless svid is nil.
func write(t *hook.Task, svid *berthv1.SVID) error {
	update := func(name, text string) error {
		dir := t.Resolved.Dirs.Secrets
		if current, _ := taskfile.Read(dir, name, maxFileSize); text == "" || string(current) == text {
			return nil
		}
		return taskfile.Write(dir, name, []byte(text), taskfile.Private, t.Resolved.User)
	}
	return errors.Join(update(bundleFile, svid.GetBundle()), update(svidFile, svid.GetChain()+svid.GetKey()))
}

// read returns the identity in the files, or nil if they hold none that is valid now.
func read(dir string) *berthv1.SVID {
	text, _ := taskfile.Read(dir, svidFile, maxFileSize)
	bundle, _ := taskfile.Read(dir, bundleFile, maxFileSize)
	return parse(string(text), string(bundle))
}

// source returns the task's source, which is renewed and served until the task is dead.
func (h *Hook) source(t *hook.Task) (*source, error) {
	id, wake := t.Resolved.ID, t.Wake
	if s, ok := h.sources.Load(id); ok {
		return s.(*source), nil
	}
	s := &source{svid: read(t.Resolved.Dirs.Secrets), changed: make(chan struct{})}
	dirs := []string{t.Resolved.Dirs.Secrets}
	if dir := socketDir(t); dir != "" {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)); err != nil { // override the umask
			return nil, err
		}
		dirs = append(dirs, dir)
	}
	stop, err := serve(dirs, s)
	if err != nil {
		return nil, err
	}
	sub, topic := h.Catalog.Subscribe(), berthv1.SVIDTopic(t.ID, t.Spec.GetName(), "")
	sub.Want([]*berthv1.Topic{topic})
	h.sources.Store(id, s)
	t.Go(func(ctx context.Context) {
		defer h.sources.Delete(id)
		defer stop()
		defer sub.Close()
		for {
			if svid := sub.Get(topic).GetSvid(); svid != nil {
				s.set(svid)
				wake()
			}
			select {
			case <-ctx.Done():
				return
			case <-sub.C:
			}
		}
	})
	return s, nil
}
