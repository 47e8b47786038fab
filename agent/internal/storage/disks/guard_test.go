package disks

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withVolume returns a fixture whose volume "old" has the disk of the VM "t", and a directory that stands for the host's.
func withVolume(t *testing.T) (f *fixture, host string) {
	f, host = newFixture(t), t.TempDir()
	f.released()
	f.list()
	f.write(filepath.Join(host, "t-machine/.replaced/1@root/root.qcow2"), "canary")
	t.Cleanup(func() {
		files, _ := filepath.Glob(host + "/*")
		if got := content(host, ".replaced/1@root/root.qcow2"); got != "canary" || len(files) != 1 {
			t.Errorf("the host has the files %v, and the canary has %q", files, got)
		}
	})
	return f, host
}

// startWith starts a sticky allocation that has a container, and optionally the VM "t".
func (f *fixture) startWith(id string, vm bool) (*Owner, error) {
	o := f.assign(id, "", "first")
	g := o.Job.Groups[0]
	if g.Stateful = (&berthv1.Stateful{StickyDisk: true}); !vm {
		g.Tasks = nil
	}
	g.Tasks = append(g.Tasks, &berthv1.Task{Name: "sidecar", Driver: "container"})
	err := f.start(o, "")
	o.Started = err == nil
	return o, err
}

func TestTasksCannotReachTheDirectoryOfAVM(t *testing.T) {
	for name, write := range map[string]func(f *fixture, data, host string) error{
		"nothing": func(*fixture, string, string) error { return nil },
		"data is a link": func(_ *fixture, data, host string) error {
			return errors.Join(os.RemoveAll(data), os.Symlink(host, data))
		},
		"the VM's directory is a link": func(_ *fixture, data, host string) error {
			return errors.Join(os.RemoveAll(data+"/t-machine"), os.Symlink(host+"/t-machine", data+"/t-machine"))
		},
		"another disk, and a link to replaced ones": func(f *fixture, data, host string) error {
			f.write(data+"/t-machine/root.qcow2", "task")
			return os.Symlink(host+"/t-machine/.replaced", data+"/t-machine/.replaced")
		},
	} {
		for _, vm := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				f, host := withVolume(t)
				o, err := f.startWith("a", vm)
				f.must(err)
				data := f.dataDir("a")
				if content(data, "root.qcow2") != "" || content(persist.DiskRoot(data), "root.qcow2") != "marker" {
					t.Errorf("with a VM: %t: the disk is not in the guarded directory", vm)
				}
				f.must(write(f, data, host))
				f.scan()
				f.end(o)
				f.end(o) // repeated after a crash
				f.must(f.start(f.assign("b", "a", "first"), ""))
				if got := content(persist.DiskRoot(f.dataDir("b")), "root.qcow2"); got != "marker" || len(f.singles()) > 0 {
					t.Errorf("with a VM: %t: the successor's disk has %q, and the bin %v", vm, got, f.singles())
				}
			})
		}
	}
}

func TestTasksKeepTheirFilesNextToAVM(t *testing.T) {
	f, _ := withVolume(t)
	files := []string{"file", "state-machine/origin.json", "state-machine/disk.raw"}
	o, err := f.startWith("a", true)
	f.must(err)
	for _, name := range files {
		f.write(filepath.Join(f.dataDir("a"), name), "task")
	}
	f.end(o)
	o.Ended = false // the agent has crashed after the Teardown
	if f.must(f.start(o, "")); content(f.dataDir("a"), "root.qcow2") != "" {
		t.Error("tasks can reach the disk after a restart")
	}
	f.end(o)
	_, err = f.startWith("b", true)
	f.must(err)
	for _, name := range files {
		if !exists(filepath.Join(f.dataDir("b"), name)) {
			t.Errorf("%s is missing", name)
		}
	}
}

func TestVMRefusesTheDirectoryOfEarlierTasks(t *testing.T) {
	f, _ := withVolume(t)
	f.must(os.RemoveAll(persist.DiskDir(f.volumes.Path(image("old")), "t")))
	o, err := f.startWith("a", false)
	f.must(err)
	f.write(f.dataDir("a")+"/t-machine/root.qcow2", "task")
	f.end(o)
	next := f.assign("b", "a", "first")
	if err := f.start(next, ""); !problem.Is(err, problem.Denied) {
		t.Fatalf("got %v, want a refusal", err)
	}
	f.must(errors.Join(os.Remove(persist.UntrustedMarker(f.dataDir("b")+"/t-machine")), f.start(next, "")))
}

func TestLinksFromEarlierReleasesAreNotFollowed(t *testing.T) {
	for _, name := range []string{"root.qcow2.base", ".replaced", "."} {
		f, host := withVolume(t)
		link := filepath.Join(persist.DiskDir(f.volumes.Path(image("old")), "t"), name)
		f.must(errors.Join(os.RemoveAll(link), os.Symlink(host+"/t-machine/.replaced", link)))
		o := f.assign("a", "old", "first")
		if err := f.start(o, ""); name == "." {
			if err != nil || exists(persist.DiskDir(persist.DiskRoot(f.dataDir("a")), "t")) {
				t.Errorf("the VM would use the link as its directory (%v)", err)
			}
		} else if !problem.Is(err, problem.Denied) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
		f.end(o)
	}
}

func TestEphemeralVMIsGuardedFromItsStart(t *testing.T) {
	for name, c := range map[string]struct {
		edit          func(*berthv1.Group)
		started, want bool
	}{
		"alone":    {edit: func(*berthv1.Group) {}},
		"sidecar":  {want: true, edit: func(g *berthv1.Group) { g.Tasks = append(g.Tasks, &berthv1.Task{Driver: "exec"}) }},
		"template": {want: true, edit: func(g *berthv1.Group) { g.Tasks[0].Templates = []*berthv1.Template{{}} }},
		"upgraded": {started: true, edit: func(g *berthv1.Group) { g.Tasks = append(g.Tasks, &berthv1.Task{Driver: "exec"}) }},
	} {
		f := newFixture(t)
		o := f.assign("a", "", "first")
		g := o.Job.Groups[0]
		g.Ephemeral, o.Started = true, c.started
		c.edit(g)
		if f.must(f.start(o, "")); persist.IsGuarded(f.dataDir("a")) != c.want {
			t.Fatalf("%s: guarded is not %t", name, c.want)
		} else if !c.want {
			continue
		}
		f.write(f.guardedDir("a")+"/t-machine/root.qcow2", "marker")
		g.Ephemeral, o.Started = false, true // an in-place update
		f.must(f.Track(o))
		f.list()
		if f.end(o); content(f.volumes.Path(image("a")), "root.qcow2") != "marker" {
			t.Errorf("%s: the disk did not become persistent", name)
		}
	}
}
