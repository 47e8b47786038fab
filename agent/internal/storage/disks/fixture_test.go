package disks

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/agent/internal/core/hook"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fixture is a Manager and its servers.
type fixture struct {
	*Manager
	t      *testing.T
	owners map[string]*Owner
	// current is the volume that the servers give to every allocation.
	current *berthv1.VolumeState
	// refusal is the result of every call, unless it is nil.
	refusal    error
	duplicates []string
	reported   map[string]*berthv1.FoundInstanceVolume
	emptied    []string
	// home is the result of the last Setup.
	home string
}

func newFixture(t *testing.T) *fixture { return newFixtureIn(t, t.TempDir()) }

func newFixtureIn(t *testing.T, dir string) *fixture {
	f := &fixture{t: t, owners: map[string]*Owner{}, current: &berthv1.VolumeState{Id: "old"}}
	f.Manager = New(Config{Dir: dir, Log: slog.New(slog.DiscardHandler), Servers: f, Owner: func(id string) *Owner { return f.owners[id] }})
	return f
}

func (f *fixture) OpenInstanceVolume(_ context.Context, q *berthv1.OpenInstanceVolumeRequest) (*berthv1.OpenInstanceVolumeResponse, error) {
	resp := &berthv1.OpenInstanceVolumeResponse{Volume: &berthv1.Volume{State: f.current}}
	f.emptied = append(f.emptied, q.GetEmptiedIds()...)
	for id, n := range f.reported {
		if n.GetInstance().GetDisk() != nil && !slices.Contains(f.emptied, id) {
			resp.Disks = append(resp.Disks, &berthv1.Volume{State: &berthv1.VolumeState{Id: id, Instance: n.GetInstance()}})
		}
	}
	return resp, f.refusal
}

func (f *fixture) ReportInstanceVolumes(_ context.Context, q *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	for _, n := range q.GetVolumes() {
		f.reported[n.GetId()] = n
	}
	return &berthv1.ReportInstanceVolumesResponse{DuplicateIds: f.duplicates}, f.refusal
}

// list returns the volumes that the node reports.
func (f *fixture) list() []*berthv1.FoundInstanceVolume {
	f.t.Helper()
	f.reported = map[string]*berthv1.FoundInstanceVolume{}
	f.must(f.reportAll(f.t.Context()))
	return slices.Collect(maps.Values(f.reported))
}

// singles returns the reported volumes that hold one disk.
func (f *fixture) singles() []*berthv1.FoundInstanceVolume {
	f.t.Helper()
	return slices.DeleteFunc(f.list(), func(n *berthv1.FoundInstanceVolume) bool { return n.GetInstance().GetDisk() == nil })
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) write(path, text string) {
	f.t.Helper()
	f.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

func (f *fixture) assign(id, previous, image string) *Owner {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(image)}}
	f.owners[id] = &Owner{
		Alloc: &berthv1.Alloc{Id: id, Namespace: "shop", Job: "vm", Group: "g", PreviousAlloc: previous},
		Job:   &berthv1.Job{Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}}},
	}
	f.must(os.MkdirAll(filepath.Dir(f.dataDir(id)), 0o700))
	return f.owners[id]
}

// onStorage puts the disks of an allocation on the shared storage "fast".
func onStorage(o *Owner) {
	o.Job.Groups[0].Tasks[0].Config.Fields["storage"] = structpb.NewStringValue("fast")
}

// released returns the ended allocation "old" of the first release, after the store's migration: its disk
// and identity are in the task's directory, and it has no record.
func (f *fixture) released() *Owner {
	o := f.assign("old", "", "first")
	o.Started, o.Ended = true, true
	dir := filepath.Join(f.allocDir("old"), "tasks/t/machine")
	f.write(filepath.Join(dir, "root.qcow2"), "marker")
	f.must(writeJSON(dir, "origin.json", map[string]string{"id": "old/t"}))
	return o
}

func (f *fixture) start(o *Owner, crashAt string) error {
	g := o.Job.GetGroups()[0]
	_, err := f.Setup(f.t.Context(), &hook.Task{
		Alloc: hook.Alloc{ID: o.id(), Assigned: o.Alloc, Job: o.Job, Group: g}, Spec: g.GetTasks()[0],
		Event: func(string, string) {}, Progress: func(string, string) {},
		Fault: func(point string) error {
			if point == crashAt {
				return errors.New("crash")
			}
			return nil
		},
	})
	f.home = f.Home(o.id(), g.GetTasks()[0])
	return err
}

func (f *fixture) end(o *Owner) {
	f.t.Helper()
	o.Started, o.Ended = true, true
	f.must(f.Teardown(f.t.Context(), &hook.Alloc{ID: o.id()}))
}

func content(data, file string) string {
	b, _ := os.ReadFile(filepath.Join(data, "t-machine", file))
	return strings.TrimSpace(string(b))
}
