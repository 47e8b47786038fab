package diskwatch

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// dirWith returns a directory that holds a file of the given size.
func dirWith(t *testing.T, kib int) string {
	t.Helper()
	dir, data := t.TempDir(), make([]byte, kib<<10)
	_, _ = rand.Read(data)
	if err := os.WriteFile(filepath.Join(dir, "data"), data, 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestUsageCountsAllocatedBlocksOnce(t *testing.T) {
	dir := dirWith(t, 512)
	if err := errors.Join(os.Link(dir+"/data", dir+"/hard"), os.Symlink(dirWith(t, 512), dir+"/soft"),
		os.WriteFile(dir+"/sparse", nil, 0o600), os.Truncate(dir+"/sparse", 1<<30)); err != nil {
		t.Fatal(err)
	}
	if used, err := Usage(t.Context(), dir, nil); err != nil || used < 512<<10 || used > 700<<10 {
		t.Errorf("Usage = %d, %v; want about 512 KiB", used, err)
	}
	if used, err := Usage(t.Context(), dir+"/missing", nil); err != nil || used != 0 {
		t.Errorf("Usage of a missing directory = %d, %v", used, err)
	}
}

func TestUsageSkipsSelectedDirectories(t *testing.T) {
	dir := nested(t, 2, 512)
	for parent, skipped := range map[string]bool{"directory": true, "other": false} {
		used, err := Usage(t.Context(), dir, func(p, name string) bool { return p == parent && name == "directory" })
		if err != nil || used < 512<<10 != skipped {
			t.Errorf("Usage without %s/directory = %d, %v", parent, used, err)
		}
	}
}

// nested returns a directory that holds a file of the given size below depth levels of subdirectories.
func nested(t *testing.T, depth, kib int) string {
	t.Helper()
	dir, path := t.TempDir(), strings.Repeat("directory/", depth)
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	data := make([]byte, kib<<10)
	_, _ = rand.Read(data)
	if err := errors.Join(root.MkdirAll(path, 0o700), root.WriteFile(path+"data", data, 0o600)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestDeepDirectoriesHideNothing(t *testing.T) {
	if used, err := Usage(t.Context(), nested(t, 420, 4096), nil); err != nil || used < 4<<20 {
		t.Errorf("Usage with a path above PATH_MAX = %d, %v; want at least 4 MiB", used, err)
	}
	f, reason := newFixture(t), ""
	f.running = []Alloc{{ID: "alloc", Dir: t.TempDir(), LimitBytes: 1 << 30, Enforce: true, Layers: []Layer{
		{Dir: nested(t, maxDepth, 1), Stop: func(r string) { reason = r }},
	}}}
	f.check(t.Context())
	if !strings.Contains(reason, "levels deep") || len(f.evicted) > 0 {
		t.Errorf("a layer that is too deep: stopped with %q, evicted %q", reason, f.evicted)
	}
}

type fixture struct {
	Watcher
	free     uint64
	running  []Alloc
	evicted  []string
	killed   []string
	reported bool
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{free: 500, running: []Alloc{
		{ID: "within", Dir: dirWith(t, 900), LimitBytes: 1 << 20},
		{ID: "sticky", Dir: dirWith(t, 800), LimitBytes: 100 << 10, Persistent: true},
		{ID: "slight", Dir: dirWith(t, 700), LimitBytes: 600 << 10},
		{ID: "worst", Dir: dirWith(t, 500), LimitBytes: 100 << 10},
	}}
	f.Watcher = Watcher{
		Space:      func() (uint64, uint64, error) { return f.free, 1000, nil },
		Allocs:     func() []Alloc { return f.running },
		Evict:      func(id, _ string) { f.evicted = append(f.evicted, id) },
		Kill:       func(id, _ string) { f.killed = append(f.killed, id) },
		OnPressure: func(on bool) { f.reported = on },
		Log:        slog.New(slog.DiscardHandler),
	}
	return f
}

func TestPressureEvictsOversizedAllocsOneAtATime(t *testing.T) {
	f := newFixture(t)
	for i, step := range []struct {
		free     uint64
		pressure bool
		evicted  []string
	}{
		{50, false, nil},
		{49, true, []string{"worst"}},
		{55, true, []string{"slight"}},
		{10, true, []string{"sticky"}},
		{10, true, nil},
		{70, false, nil},
	} {
		f.free, f.evicted = step.free, nil
		for range 5 {
			f.check(t.Context())
		}
		if f.reported != step.pressure || !slices.Equal(f.evicted, step.evicted) {
			t.Fatalf("step %d: pressure %t, evicted %q; want %+v", i, f.reported, f.evicted, step)
		}
		f.running = slices.DeleteFunc(f.running, func(a Alloc) bool { return slices.Contains(f.evicted, a.ID) })
	}
}

func TestEnforceEvictsWithoutPressure(t *testing.T) {
	f := newFixture(t)
	f.Enforce = true
	f.check(t.Context())
	if want := []string{"worst", "slight", "sticky"}; f.reported || !slices.Equal(f.evicted, want) {
		t.Errorf("pressure %t, evicted %q; want %q", f.reported, f.evicted, want)
	}
}

func TestLayersCountAndOnlyTheLargestIsStopped(t *testing.T) {
	for _, c := range []struct {
		name              string
		enforce, pressure bool
		inDir             int
		want              string
	}{
		{"not enforced", false, false, 100, ""},
		{"enforced", true, false, 100, "large"},
		{"under pressure", false, true, 100, "large"},
		{"within the size", true, true, 0, ""},
		{"the directory is too large", true, false, 1100, "alloc"},
	} {
		f, stopped := newFixture(t), map[string]bool{}
		layer := func(name string, kib int) Layer {
			return Layer{Dir: dirWith(t, kib), Stop: func(string) { stopped[name] = true }}
		}
		f.Evict = func(id, _ string) { stopped[id] = true }
		f.running = []Alloc{{
			ID: "alloc", Dir: dirWith(t, c.inDir), LimitBytes: 1 << 20, Enforce: c.enforce, Layers: []Layer{layer("small", 200), layer("large", 600), layer("medium", 180)},
		}}
		if c.pressure {
			f.free = 1
		}
		f.check(t.Context())
		f.check(t.Context())
		if got := strings.Join(slices.Sorted(maps.Keys(stopped)), " "); got != c.want {
			t.Errorf("%s: stopped %q, want %q", c.name, got, c.want)
		}
	}
}

func TestEvictedAllocIsKilled(t *testing.T) {
	for name, c := range map[string]struct {
		free     uint64
		writeKiB int
		wait     time.Duration
		killed   bool
	}{
		"writes its last logs":        {500, 100, time.Hour, false},
		"keeps writing":               {500, 2048, Period, true},
		"stops in time":               {1, 0, pressureGrace - Period, false},
		"holds space during pressure": {1, 0, pressureGrace, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.Enforce, f.free, f.running = true, c.free, f.running[3:]
			f.check(t.Context())
			if err := os.Rename(dirWith(t, c.writeKiB), f.running[0].Dir+"/more"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(c.wait)
			f.check(t.Context())
			if len(f.evicted) != 1 || (len(f.killed) > 0) != c.killed {
				t.Errorf("%s: evicted %q, killed %q", name, f.evicted, f.killed)
			}
		})
	}
}
