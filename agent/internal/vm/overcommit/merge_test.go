package overcommit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// simulatedKSM returns a ksmd in a directory, with the operator's value of "run".
func simulatedKSM(t *testing.T, dir, run string) ksmd {
	k := ksmd{dir: filepath.Join(dir, "ksm"), undo: filepath.Join(dir, "undo")}
	write(t, filepath.Join(k.dir, "run"), run+"\n")
	write(t, filepath.Join(k.dir, "pages_sharing"), "0\n")
	return k
}

// merging is a driver that calls a function instead of changing a VM.
type merging struct {
	drivers.Overcommitter
	set func(id string, mergeable bool) error
}

func (m merging) SetMergeable(_ context.Context, id string, mergeable bool) error {
	return m.set(id, mergeable)
}

// vmsOf returns a VM for each letter, which is its project. An upper-case one is mergeable.
func vmsOf(projects string) (vms []*vm) {
	for i, p := range projects {
		v := guest(fmt.Sprint(i), 0, -1)
		v.project, v.Mergeable = project(p|0x20), p < 'a'
		v.driver = merging{set: func(string, bool) error { return nil }}
		vms = append(vms, v)
	}
	return vms
}

func TestChooseProject(t *testing.T) {
	for _, c := range []struct {
		vms     string
		exposed []project
		want    project
	}{
		{"", nil, ""}, {"ab", nil, ""}, {"abb", nil, "b"}, {"aabbb", nil, "b"}, {"AAbbbb", nil, "a"}, {"AAbbbbb", nil, "b"},
		{"aabbb", []project{"a"}, "a"}, {"AAbb", []project{"c"}, ""}, {"aabb", []project{"a", "b"}, ""},
	} {
		r := &reading{vms: vmsOf(c.vms), exposed: map[project]bool{}}
		for _, p := range c.exposed {
			r.exposed[p] = true
		}
		if got, why := chooseProject(r); got != c.want || (why == "") != (got != "") {
			t.Errorf("%q with %q exposed: got %q (%s), want %q", c.vms, c.exposed, got, why, c.want)
		}
	}
}

func TestKSMIsRestoredAfterACrash(t *testing.T) {
	for _, original := range []string{"0", "1", "2"} {
		k := simulatedKSM(t, t.TempDir(), original)
		first := &merger{ksmd: k}
		err := first.apply(t.Context(), node(9000, vmsOf("Baa")...), "a", 0)
		if run, _ := k.read("run"); err != nil || run != "1" {
			t.Fatalf("run is %s while merging: %v", run, err)
		}
		err = (&merger{ksmd: k}).apply(t.Context(), node(9000, vmsOf("AA")...), "", 0)
		if run, _ := k.read("run"); err != nil || run != original || k.overridden() {
			t.Errorf("run is %s afterwards, want %s: %v", run, original, err)
		}
	}
}

func TestUnmergingWaitsForMemory(t *testing.T) {
	k := simulatedKSM(t, t.TempDir(), "1")
	write(t, filepath.Join(k.dir, "pages_sharing"), fmt.Sprint(3000<<20/os.Getpagesize()))
	r := node(3500, vmsOf("AAbb")...)
	err := (&merger{ksmd: k}).apply(t.Context(), r, "b", 0)
	if run, _ := k.read("run"); err == nil || run != "0" || !r.vms[0].Mergeable || r.vms[2].Mergeable {
		t.Errorf("run is %s, and the error is %v", run, err)
	}
}

// Whatever starts, stops, fails or crashes, ksmd never runs while the memory of two projects is mergeable.
func TestProjectsAreNeverMergedTogether(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		k := simulatedKSM(t, t.TempDir(), rapid.SampledFrom([]string{"0", "1"}).Draw(r, "run"))
		m, projects := &merger{ksmd: k}, rapid.SampledFrom([]project{"a", "b"})
		var vms []*vm
		containers, mergeable := map[project]bool{}, map[string]project{}
		check := func(*rapid.T) {
			run, _ := k.read("run")
			for _, p := range mergeable {
				other := map[project]project{"a": "b", "b": "a"}[p]
				if run == "1" && (containers[other] || slices.ContainsFunc(vms, func(v *vm) bool { return mergeable[v.id] == other })) {
					r.Fatalf("ksmd runs with the VMs %v and the containers %v", mergeable, containers)
				}
			}
		}
		startContainer := func(r *rapid.T) {
			p := projects.Draw(r, "project")
			if _, err := m.admit(p, true); err != nil {
				r.Fatal(err)
			}
			containers[p] = true
		}
		driver := merging{set: func(id string, on bool) error {
			switch rapid.IntRange(0, 9).Draw(r, "meanwhile") {
			case 0:
				return errors.New("QEMU does not respond")
			case 1:
				startContainer(r)
			}
			if delete(mergeable, id); on {
				mergeable[id] = vms[slices.IndexFunc(vms, func(v *vm) bool { return v.id == id })].project
			}
			check(r)
			return nil
		}}
		r.Repeat(map[string]func(*rapid.T){
			"":                check,
			"start container": startContainer,
			"stop containers": func(*rapid.T) { clear(containers) },
			"restart agent":   func(*rapid.T) { m = &merger{ksmd: k} },
			"start VM": func(r *rapid.T) {
				vms = append(vms, &vm{id: fmt.Sprint(len(vms)), project: projects.Draw(r, "project"), overcommitted: 1, driver: driver})
			},
			"step": func(r *rapid.T) {
				starts, now := m.startCount(), node(9000, vms...)
				now.exposed = map[project]bool{}
				for p := range containers {
					now.exposed[p] = true
				}
				if rapid.IntRange(0, 4).Draw(r, "after the reading") == 0 {
					startContainer(r)
				}
				p, _ := chooseProject(now)
				_ = m.apply(t.Context(), now, p, starts) // the next step repeats it
			},
		})
	})
}

func TestReadHost(t *testing.T) {
	root, cells := t.TempDir(), []*berthv1.Cell{{Id: 0, MemoryMib: 4096}, {Id: 2, MemoryMib: 4096}}
	if _, err := readHost(root, cells); err == nil {
		t.Error("a missing meminfo is no error")
	}
	write(t, root+"/proc/meminfo", "MemTotal:  8388608 kB\nMemAvailable:  2097152 kB\nHugePages_Total:  0\n")
	write(t, root+"/proc/pressure/memory", "some avg10=12.50 avg60=1.00 avg300=0.00 total=5\nfull avg10=3.00 avg60=0.00 avg300=0.00 total=1\n")
	write(t, root+"/sys/devices/system/node/node2/meminfo", "Node 2 MemFree:  1024 kB\nNode 2 Active(file):  2048 kB\nNode 2 Inactive(file):  4096 kB\nNode 2 Active(anon):  99999 kB\n")
	h, err := readHost(root, cells)
	if got := fmt.Sprint(h, err); got != "{8192 2048 map[2:7] 12.5} <nil>" {
		t.Errorf("got %s", got)
	}
}
