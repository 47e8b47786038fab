package keyring

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

var errLost = errors.New("leadership lost")

// fixture is a keyring on a real FSM.
type fixture struct {
	*Keyring
	t       rapid.TB
	store   *state.Store
	fsm     *fsm.FSM
	servers error // result of CheckServers

	mu    sync.Mutex
	index uint64
	log   []byte
	// Proposals after the next budget fail, and stay in delayed. Negative: no limit.
	budget  int
	delayed []*berthv1.LogEntry
}

func newFixture(t rapid.TB, secret string) *fixture {
	f := &fixture{t: t, store: state.NewSized(16), budget: -1}
	f.fsm = fsm.New(f.store, func(err error) { t.Error(err) })
	f.restart(secret)
	f.must(controllers.Commit(context.Background(), f.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c1"}}
	}))
	return f
}

func (f *fixture) restart(secret string) {
	cfg := Config{Store: f.store, Propose: f.apply, Log: slog.New(slog.DiscardHandler), CheckServers: f.checkServersResult}
	if secret != "" {
		cfg.WrappingKeys = func() ([][]byte, int) { return [][]byte{fmt.Appendf(nil, "%32s", secret)}, 0 }
	}
	f.Keyring = New(cfg)
}

func (f *fixture) checkServersResult(context.Context, string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.servers
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) apply(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.budget == 0 {
		f.delayed = append(f.delayed, e)
		return fsm.Result{}, errLost
	}
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	f.budget, f.index, f.log = f.budget-1, f.index+1, append(f.log, data...)
	return f.fsm.Apply(&raft.Log{Index: f.index, Type: raft.LogCommand, Data: data}).(fsm.Result), nil
}

func (f *fixture) set(v *berthv1.Variable) error {
	return controllers.Commit(context.Background(), f.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_VariableSet{VariableSet: &berthv1.VariableSet{Variable: v}}
	})
}

func variable(name, value string) *berthv1.Variable {
	return &berthv1.Variable{Namespace: "default", Name: name, Items: map[string]string{"k": value}}
}

func (f *fixture) put(name, value string) error {
	return f.Write(context.Background(), variable(name, value), f.set)
}

// check compares the variables in a snapshot of the state with want.
func (f *fixture) check(want map[string]string) {
	f.t.Helper()
	var file bytes.Buffer
	f.must(f.store.View().Write(&file))
	restored, err := state.Read(&file)
	f.must(err)
	f.must(f.CheckRestore(restored.View()))
	f.checkView(restored.View(), want)
}

func (f *fixture) checkView(view *state.View, want map[string]string) {
	f.t.Helper()
	got := map[string]string{}
	for stored := range view.VariablesFrom("", "") {
		v, err := f.Decrypt(view, stored)
		f.must(err)
		got[v.GetName()] = v.GetItems()["k"]
	}
	if !maps.Equal(got, want) {
		f.t.Fatalf("variables are %.40v, want %.40v", got, want)
	}
}

func TestInterruptedRotationsLoseNothing(t *testing.T) {
	ctx := t.Context()
	rapid.Check(t, func(t *rapid.T) {
		f, want := newFixture(t, "secret"), map[string]string{"a": "planted"}
		f.must(f.put("a", "planted"))
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				name := rapid.SampledFrom([]string{"a", "a/b", "c"}).Draw(t, "name")
				want[name] = fmt.Sprint("planted", f.index)
				f.must(f.put(name, want[name]))
			},
			"rotate": func(t *rapid.T) {
				f.budget = rapid.IntRange(0, 5).Draw(t, "entries")
				if err := f.Rotate(ctx, rapid.Bool().Draw(t, "revoke")); !errors.Is(err, errLost) {
					f.must(err)
				}
				f.budget = -1
			},
			"apply a stale entry": func(t *rapid.T) {
				if len(f.delayed) > 0 {
					_, err := f.apply(ctx, f.delayed[rapid.IntRange(0, len(f.delayed)-1).Draw(t, "entry")])
					f.must(err)
				}
			},
			"": func(*rapid.T) { f.checkView(f.store.View(), want) },
		})
		f.must(f.reconcile(ctx))
		f.check(want)
		for _, key := range f.current().GetKeys()[1:] {
			if len(key.GetEncryptionKey())+len(key.GetSigningKey()) > 0 {
				t.Errorf("inactive key %s still has secret parts", key.GetId())
			}
		}
		if bytes.Contains(f.log, []byte("planted")) {
			t.Error("the log contains a value")
		}
	})
}

func TestWriteRacesWithRotation(t *testing.T) {
	f := newFixture(t, "secret")
	rotate := sync.OnceFunc(func() { f.must(f.Rotate(t.Context(), true)) })
	f.must(f.Write(t.Context(), variable("a", "x"), func(v *berthv1.Variable) error {
		rotate()
		return f.set(v)
	}))
	err := f.update(t.Context(), func(ring *berthv1.Keyring) error {
		ring.Keys = nil
		return f.addKey(ring)
	})
	if !problem.Is(err, problem.Conflict) {
		t.Errorf("deleting a key in use: %v", err)
	}
	f.check(map[string]string{"a": "x"})
}

func TestSecuringWaitsForEveryServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "")
		want := map[string]string{"full": strings.Repeat("x", fsm.MaxEntry-60), "during": "y"}
		f.must(f.put("full", want["full"]))
		f.must(f.Rotate(t.Context(), false))
		exposed, revision := f.current().Active().GetId(), f.store.View().Variable("default", "full").GetModifyRevision()

		f.restart("secret")
		f.servers = errors.New("server s2 has none")
		go f.Run(t.Context())
		f.must(f.put("during", "y"))
		synctest.Wait()
		if s := f.Status(t.Context()); s.GetEncrypted() || s.GetUnencryptedVariables() != 2 || !strings.Contains(s.GetReason(), "s2") {
			t.Errorf("status while s2 has no secret: %v", s)
		}

		f.mu.Lock()
		f.servers = nil
		f.mu.Unlock()
		time.Sleep(time.Minute)
		if s := f.Status(t.Context()); !s.GetEncrypted() || s.GetUnencryptedVariables() != 0 || f.current().Key(exposed) != nil {
			t.Errorf("status after securing: %v", s)
		}
		if got := f.store.View().Variable("default", "full").GetModifyRevision(); got != revision {
			t.Errorf("encryption changed the revision from %d to %d", revision, got)
		}
		f.check(want)
	})
}

func TestServerWithoutTheSecretChangesNothing(t *testing.T) {
	f := newFixture(t, "secret")
	f.must(f.put("a", "x"))
	view := f.store.View()
	for _, secret := range []string{"", "another"} {
		f.restart(secret)
		_, readErr := f.Decrypt(view, view.Variable("default", "a"))
		for i, err := range []error{readErr, f.put("a", "y"), f.Rotate(t.Context(), true), f.reconcile(t.Context()), f.CheckRestore(view)} {
			if err == nil || !strings.Contains(err.Error(), "cluster secret") {
				t.Errorf("secret %q, operation %d: %v", secret, i, err)
			}
		}
	}
	f.restart("secret")
	f.check(map[string]string{"a": "x"})

	moved := proto.CloneOf(view.Variable("default", "a"))
	moved.Namespace = "other"
	if _, err := f.Decrypt(view, moved); err == nil {
		t.Error("decrypted a ciphertext under another name")
	}
}
