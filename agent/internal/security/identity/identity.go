// Package identity is the hook that keeps a task's workload identity token in its secrets
// directory. The servers sign and renew the token, and send it through the catalog.
package identity

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	fileName   = "identity.jwt"
	writeRetry = 30 * time.Second
	slowAfter  = 5 * time.Second // delay before a task event reports the wait for the first token
)

// Hook writes identity tokens.
type Hook struct {
	hook.SetupOnly
	Catalog *discovery.Catalog

	subscriptions sync.Map // task ID to *subscription
}

type subscription struct {
	*discovery.Subscription
	topic   *berthv1.Topic
	changed chan struct{}
}

func (s *subscription) token() string { return s.Get(s.topic).GetIdentityToken() }

func wantsToken(t *hook.Task) bool { return len(t.Spec.GetIdentity().GetAudience()) > 0 }

// Name implements hook.Hook.
func (*Hook) Name() string { return "identity" }

// PerTask implements hook.PerTask.
func (*Hook) PerTask() {}

// Setup waits for the task's first token. A restart can use the previous token, so it does not
// depend on the servers.
func (h *Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	if !wantsToken(t) {
		return hook.Result{}, nil
	}
	s, path, slow := h.subscribe(t), filepath.Join(t.Resolved.Dirs.Secrets, fileName), time.After(slowAfter)
	for {
		if err := write(t, s.token()); err != nil {
			return hook.Result{}, err
		}
		if _, err := os.Lstat(path); err == nil {
			return hook.Result{Env: map[string]string{"BERTH_IDENTITY_FILE": path}}, nil
		}
		select {
		case <-s.changed:
		case <-slow:
			t.Event("waiting", "waiting for an identity token from the servers")
		case <-ctx.Done():
			return hook.Result{}, ctx.Err()
		}
	}
}

// Recover resumes renewals.
func (*Hook) Recover(_ context.Context, t *hook.Task) error {
	if wantsToken(t) {
		t.Wake()
	}
	return nil
}

// Refresh writes the latest token.
func (h *Hook) Refresh(_ context.Context, t *hook.Task, _ drivers.Driver) (next hook.Refreshed, _ error) {
	if !wantsToken(t) {
		return next, nil
	}
	if err := write(t, h.subscribe(t).token()); err != nil {
		t.Progress("identity failed", "cannot renew the token: "+err.Error())
		next.Next = time.Now().Add(writeRetry)
	}
	return next, nil
}

func write(t *hook.Task, token string) error {
	dir := t.Resolved.Dirs.Secrets
	if current, _ := taskfile.Read(dir, fileName, int64(len(token))); token == "" || string(current) == token {
		return nil
	}
	return taskfile.Write(dir, fileName, []byte(token), taskfile.Private, t.Resolved.User)
}

// subscribe returns the task's subscription, which lasts until the task is dead.
func (h *Hook) subscribe(t *hook.Task) *subscription {
	id, wakeTask := t.Resolved.ID, t.Wake
	if s, ok := h.subscriptions.Load(id); ok {
		return s.(*subscription)
	}
	s := &subscription{Subscription: h.Catalog.Subscribe(), topic: berthv1.IdentityTopic(t.ID, t.Spec.GetName()), changed: make(chan struct{}, 1)}
	s.Want([]*berthv1.Topic{s.topic})
	h.subscriptions.Store(id, s)
	t.Go(func(ctx context.Context) {
		defer h.subscriptions.Delete(id)
		defer s.Close()
		for {
			select {
			case <-ctx.Done():
				return
			case <-s.C:
			}
			wakeTask()
			wake.Signal(s.changed)
		}
	})
	return s
}
