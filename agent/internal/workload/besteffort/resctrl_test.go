package besteffort

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// fakeResctrl returns a group in a directory that looks like a resctrl filesystem.
func fakeResctrl(t *testing.T, schemata, mask string) resctrlGroup {
	root := t.TempDir()
	files := map[string]string{"schemata": schemata, "info/MB/min_bandwidth": "10\n"}
	for _, kind := range []string{"L3", "L3CODE", "L3DATA"} {
		files["info/"+kind+"/cbm_mask"], files["info/"+kind+"/min_cbm_bits"] = mask+"\n", "2\n"
	}
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return resctrlGroup{dir: filepath.Join(root, "berth")}
}

func TestSchemata(t *testing.T) {
	for name, c := range map[string]struct {
		root, mask string
		percent    int64
		want       string
	}{
		"Intel":       {"    L3:0=7ff;1=7ff\n    MB:0=100;1=100\n", "7ff", 30, "L3:0=f;1=f\nMB:0=30;1=30\n"},
		"the minimum": {"L3:0=7ff\nMB:0= 90\n", "7ff", 1, "L3:0=3\nMB:0=10\n"},
		"everything":  {"L3:0=7ff\nL2:0=ff\n", "7ff", 100, "L3:0=7ff\n"},
		"CDP":         {"L3CODE:0=ff\nL3DATA:0=ff\n", "ff", 50, "L3CODE:0=f\nL3DATA:0=f\n"},
		"AMD":         {"MB:0=2048;2=2048\nL3:0=ffff;2=ffff\n", "ffff", 25, "L3:0=f;2=f\n"},
		"no resctrl":  {"", "", 30, ""},
	} {
		g := fakeResctrl(t, c.root, c.mask)
		if got, _ := g.schemata(policy{cache: c.percent, bandwidth: c.percent}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestConfine(t *testing.T) {
	child := exec.CommandContext(t.Context(), "sleep", "1000")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = child.Wait() })
	pid := child.Process.Pid
	c := confiner{
		list:  func(string) ([]int, error) { return []int{pid}, nil },
		group: fakeResctrl(t, "L3:0=7ff\nMB:0=100\n", "7ff"), log: slog.New(slog.DiscardHandler),
	}
	read := func(path string) string {
		b, _ := os.ReadFile(path)
		return strings.TrimSpace(string(b))
	}
	for range 2 { // the second round repairs a group that was removed
		if enforced := c.confine([]string{"task"}, withDefaults(nil)); !slices.Equal(enforced, []string{"cache", "memory bandwidth"}) {
			t.Errorf("enforced: %q", enforced)
		}
		if schemata, tasks := read(c.group.dir+"/schemata"), read(c.group.dir+"/tasks"); schemata != "L3:0=f\nMB:0=30" || tasks != fmt.Sprint(pid) {
			t.Errorf("the group has the limits %q and the threads %q", schemata, tasks)
		}
		if err := os.RemoveAll(c.group.dir); err != nil {
			t.Fatal(err)
		}
	}
	class, _, _ := unix.Syscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, uintptr(pid), 0)
	if score := read(fmt.Sprintf("/proc/%d/oom_score_adj", pid)); class != ioprioIdle || score != "1000" || c.lastError != "" {
		t.Errorf("I/O priority %#x, OOM score %s, error %q", class, score, c.lastError)
	}
	if err := os.Mkdir(c.group.dir, 0o755); err != nil { // a real group can be removed with its files
		t.Fatal(err)
	}
	c.confine(nil, withDefaults(nil))
	if _, err := os.Stat(c.group.dir); err == nil {
		t.Error("the group outlives its tasks")
	}
}
