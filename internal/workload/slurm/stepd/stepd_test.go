package stepd

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestLaunchIsReadBack(t *testing.T) {
	want := &Launch{
		Command: []string{"sh", "", "a b"}, Env: []string{"A=1"}, JobEnv: []string{"B=\n"}, Dir: "/w", Input: "/i", Output: "/o", Error: "/e", Append: true,
		Umask: 0o22, Stack: "8388608", Signal: 10, SignalTarget: ToSteps, Attached: true, Image: true, JobID: "7", Node: "n1", Login: true,
	}
	if got := Decode(want.Encode()); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

func TestOOMKills(t *testing.T) {
	const v1, v2 = "5:cpu:/x\n4:memory:/berth/t\n0::/\n", "0::/berth/t\n"
	for name, c := range map[string]struct{ own, file, text string }{
		"v1":           {v1, "memory/berth/t/memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"},
		"v1 container": {v1, "memory/memory.oom_control", "oom_kill 2\n"},
		"v2":           {v2, "berth/t/memory.events", "oom 5\noom_kill 2\noom_group_kill 0\n"},
		"v2 container": {v2, "memory.events", "oom 5\noom_kill 2\n"},
	} {
		mount := t.TempDir()
		if got := oomKills(c.own, mount, true); got != 0 {
			t.Errorf("%s without the file: got %d", name, got)
		}
		file := filepath.Join(mount, c.file)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(c.text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := oomKills(c.own, mount, true); got != 2 {
			t.Errorf("%s: got %d", name, got)
		}
		if got := oomKills(c.own, mount, false); (got == 0) != strings.HasSuffix(name, "container") {
			t.Errorf("%s, read by an exec task: got %d", name, got)
		}
	}
}
