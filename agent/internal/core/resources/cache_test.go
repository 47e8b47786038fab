package resources

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/core/resource/resourcetest"
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// host runs a widget controller over a real store, and records its calls.
type host struct {
	t     *testing.T
	store *store.Store
	cache *Cache
	stop  func()

	mu    sync.Mutex
	calls []string
}

// startHost starts an agent on whose host the existing widgets are set up.
func startHost(t *testing.T, dir string, existing ...string) *host {
	h, log := &host{t: t}, slog.New(slog.DiscardHandler)
	var err error
	if h.store, err = store.Open(dir, log); err != nil {
		t.Fatal(err)
	}
	if h.cache, err = Load(h.store); err != nil {
		t.Fatal(err)
	}
	widgets := ForKind[*berthv1.NetworkDNS]{
		Kind: resourcetest.Widget, Name: "widgets",
		Apply: func(_ context.Context, r *berthv1.Resource, spec *berthv1.NetworkDNS) (time.Duration, error) {
			h.record(r.GetName() + "=" + spec.GetOptions()[0])
			return 0, nil
		},
		Remove: func(_ context.Context, key controller.Key) error { h.record("-" + key.Name); return nil },
		Existing: func(_ context.Context, add func(controller.Key)) {
			for _, name := range existing {
				add(controller.Key{Namespace: "default", Name: name})
			}
		},
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { widgets.Controller(h.cache, log).Run(ctx) })
	h.stop = func() { cancel(); wg.Wait(); _ = h.store.Close() }
	t.Cleanup(h.stop)
	synctest.Wait()
	return h
}

func (h *host) record(call string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, call)
}

func (h *host) want(want string) {
	h.t.Helper()
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	if got := strings.Join(slices.Compact(slices.Sorted(slices.Values(h.calls))), " "); got != want {
		h.t.Fatalf("calls: %q, want %q", got, want)
	}
	h.calls = nil
}

func (h *host) apply(u *berthv1.ResourceUpdate, want string) {
	h.t.Helper()
	if err := h.cache.Apply(u); err != nil {
		h.t.Fatal(err)
	}
	h.want(want)
}

// widgets returns resources for arguments of the form NAME=OPTION.
func widgets(all ...string) (out []*berthv1.Resource) {
	for _, w := range all {
		name, option, _ := strings.Cut(w, "=")
		out = append(out, &berthv1.Resource{Kind: "widget", Namespace: "default", Name: name, Spec: resource.Encode(&berthv1.NetworkDNS{Options: []string{option}})})
	}
	return out
}

func TestResourcesSurviveARestartWithoutServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		h := startHost(t, dir)
		otherKind := &berthv1.Resource{Kind: "widget_pool", Name: "p"}
		h.apply(&berthv1.ResourceUpdate{Complete: true, Resources: append(widgets("a=1", "b=1", "c=1"), otherKind)}, "a=1 b=1 c=1")
		h.apply(&berthv1.ResourceUpdate{Resources: widgets("a=2"), Removed: []*berthv1.ResourceRef{widgets("b")[0].Ref()}}, "-b a=2")
		h.stop()

		h = startHost(t, dir, "b") // the removal of b was interrupted
		h.want("-b a=2 c=1")
		h.apply(&berthv1.ResourceUpdate{Complete: true, Resources: widgets("a=2", "d=1")}, "-c d=1")
		time.Sleep(resync)
		h.want("-b a=2 d=1")
	})
}

func TestLostStoreRemovesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHost(t, t.TempDir(), "a", "b")
		time.Sleep(time.Hour)
		h.want("")
		h.apply(&berthv1.ResourceUpdate{Complete: true, Resources: widgets("a=1")}, "-b a=1")
	})
}

func TestUnstoredUpdateHasNoEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHost(t, t.TempDir())
		h.apply(&berthv1.ResourceUpdate{Complete: true}, "")
		_ = h.store.Close()
		if err := h.cache.Apply(&berthv1.ResourceUpdate{Resources: widgets("a=1")}); err == nil {
			t.Error("Apply succeeded without a store")
		}
		h.want("")
	})
}
