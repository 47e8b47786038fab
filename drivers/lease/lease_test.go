package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/lib/reexec"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(Helper)
	clock = func() time.Duration { return time.Duration(time.Now().UnixNano()) } // virtual in a bubble
	os.Exit(m.Run())
}

func holder(id string) Holder { return Holder{ID: id, Node: "node-of-" + id, Term: 30 * time.Second} }

func take(t *testing.T, dir, id, from string) *Lease {
	t.Helper()
	l, err := Take(t.Context(), dir, holder(id), from, nil)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Take waits until the lease expires or is released, and reports which happened.
func TestTake(t *testing.T) {
	for _, c := range []struct {
		name, from string
		leave      func(dir string) error // what happens to a's lease
		want       time.Duration
		message    string
	}{
		{"run out", "", nil, 30 * time.Second, "the lease of node node-of-a (a) has expired"},
		{"given back", "", func(dir string) error { return GiveBack(dir, "a") }, 0, ""},
		{"released by another holder", "", func(dir string) error { return GiveBack(dir, "c") }, 30 * time.Second, "has expired"},
		{"handed over", "a", nil, 0, ""},
		{"handed over by another holder", "c", nil, 30 * time.Second, "has expired"},
		{"truncated", "", func(dir string) error { return os.Truncate(path(dir, 1), 20) }, 30 * time.Second, "an unknown holder"},
		{"empty", "", func(dir string) error { return os.Truncate(path(dir, 1), 0) }, 30 * time.Second, "an unknown holder"},
		{"garbage", "", func(dir string) error { return os.WriteFile(path(dir, 1), []byte("\x00free\n\n\xff"), 0o600) }, 30 * time.Second, "has expired"},
		{"no lease", "", func(dir string) error { return os.WriteFile(dir+"/lease.x", nil, 0o600) }, 30 * time.Second, "has expired"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				take(t, dir, "a", "")
				if c.leave != nil {
					if err := c.leave(dir); err != nil {
						t.Fatal(err)
					}
				}
				started, messages := time.Now(), ""
				if _, err := Take(t.Context(), dir, holder("b"), c.from, func(message string) { messages = message }); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(started); took != c.want || !strings.Contains(messages, c.message) {
					t.Errorf("took %s with message %q; want %s, %q", took, messages, c.want, c.message)
				}
			})
		})
	}
}

// Take keeps waiting while the lease is renewed.
func TestRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l := take(t, dir, "a", "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		go func() { _ = l.Keep(ctx, func(reason error) { t.Errorf("the program is stopped: %v", reason) }) }()
		messages := ""
		waiting, stop := context.WithTimeout(t.Context(), 50*time.Minute)
		defer stop()
		if _, err := Take(waiting, dir, holder("b"), "", func(message string) { messages = message }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Take = %v", err)
		}
		if !strings.Contains(messages, "which is still renewing it") {
			t.Errorf("messages: %q", messages)
		}
		cancel()
		started := time.Now()
		take(t, dir, "b", "")
		if took := time.Since(started); took < 29*time.Second {
			t.Errorf("the lease was taken after %s", took)
		}
	})
}

// Old generations are deleted.
func TestOldGenerationsAreDeleted(t *testing.T) {
	dir := t.TempDir()
	for range 3 * keptGenerations {
		take(t, dir, "a", "")
	}
	if gens, err := generations(dir); err != nil || len(gens) != keptGenerations {
		t.Errorf("%d files, %v", len(gens), err)
	}
}

func TestRemove(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "default", "db", "db.0", "vm")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	take(t, dir, "old/vm", "")
	take(t, dir, "new/vm", "old/vm")
	for _, c := range []struct {
		id   string
		left bool
	}{{"old/", true}, {"new/", false}, {"new/", false}} {
		if err := RemoveWith(root, dir, c.id, func() error { return os.RemoveAll(dir) }); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir); (err == nil) != c.left {
			t.Errorf("after Remove by %s: %v", c.id, err)
		}
	}
	if left, _ := os.ReadDir(root); len(left) != 0 {
		t.Errorf("%v is left", left)
	}
}

// faults injects storage failures per host. Each host reaches the directory through its own
// symlink.
type faults struct {
	*rand.Rand
	bad map[string]time.Time // by host: the time until which its storage fails or hangs
}

// Two hosts never use a directory at the same time, under any failures.
func TestMutualExclusion(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { churn(t, seed) })
		})
	}
}

func churn(t *testing.T, seed uint64) {
	dir := t.TempDir()
	if fast, err := os.MkdirTemp("/dev/shm", "lease"); err == nil { //nolint:usetesting // use tmpfs, because every write is synced
		defer os.RemoveAll(fast)
		dir = fast + "/dir"
		_ = os.Mkdir(dir, 0o755)
	}
	f := &faults{rand.New(rand.NewPCG(seed, 1)), map[string]time.Time{}}
	turn := make(chan struct{}, 1) // guards f and using
	injectFault = func(dir string) error {
		turn <- struct{}{}
		left, how := time.Until(f.bad[dir]), f.IntN(3)
		<-turn
		if left > 0 && how > 0 {
			time.Sleep(left) // the operation hangs, then succeeds
		}
		if left > 0 && how == 0 {
			return errors.New("input/output error")
		}
		return nil
	}
	defer func() {
		synctest.Wait() // until no goroutine uses it
		injectFault = func(string) error { return nil }
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	using, users, stops := "", 0, 0
	use := func(id string, yes bool) {
		turn <- struct{}{}
		defer func() { <-turn }()
		switch {
		case yes && using != "" && using != id:
			t.Errorf("%s and %s use the directory at the same time", id, using)
		case yes:
			using = id
			users++
		case using == id:
			using = ""
			stops++
		}
	}
	done := make(chan struct{})
	for i := range 3 {
		host := fmt.Sprintf("%s/../host%d-%d", dir, seed, i)
		if err := os.Symlink(dir, host); err != nil {
			t.Fatal(err)
		}
		go func() {
			defer func() { done <- struct{}{} }()
			for life := 0; ctx.Err() == nil; life++ {
				id := fmt.Sprintf("%d-%d", i, life)
				l, err := Take(ctx, host, holder(id), "", nil)
				if err == nil {
					l, err = Adopt(host, holder(id))
				}
				if err != nil {
					time.Sleep(time.Second)
					continue
				}
				use(id, true)
				turn <- struct{}{}
				life, dies := time.Duration(f.IntN(600))*time.Second, f.IntN(2) == 0
				<-turn
				running, stop := context.WithTimeout(ctx, life)
				_ = l.Keep(running, func(reason error) {
					time.Sleep(5 * time.Second) // stopping takes time
					use(id, reason == nil)
				})
				stop()
				use(id, false)
				if !dies {
					_ = GiveBack(host, id)
				}
			}
		}()
		go func() {
			for ctx.Err() == nil {
				turn <- struct{}{}
				f.bad[host] = time.Now().Add(time.Duration(f.IntN(90)) * time.Second)
				pause := time.Duration(f.IntN(400)) * time.Second
				<-turn
				time.Sleep(pause)
			}
			done <- struct{}{}
		}()
	}
	for range 6 {
		<-done
	}
	time.Sleep(time.Hour) // let hung operations finish
	if users < 5 {
		t.Errorf("only %d uses and %d stops in an hour", users, stops)
	}
}
