package virtual

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestMarkedDisksSurviveRandomOperations applies operations to each kind of instance in random order, and crashes
// agents in between. After each one the instance must run with its identity and with the marker that was
// written last, so an outdated copy fails the test just as an empty disk does.
//
// The operations follow from the schema: a new field of a VM's config or a new RPC fails the test
// until fieldRules or callRules has a rule for it.
func TestMarkedDisksSurviveRandomOperations(t *testing.T) {
	operations := slices.Concat(fieldOperations(t), callOperations(t), faultOperations)
	if t.Failed() {
		return
	}
	for seed := range seeds(6) {
		for _, kind := range []instanceKind{{name: "vm"}, {name: "sticky-vm", sticky: true}, {name: "sticky-files", sticky: true, files: true}} {
			t.Run(fmt.Sprintf("seed-%d-%s", seed, kind.name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					v := newMarkedVM(t, uint64(seed), kind)
					defer v.close()
					v.run()
					if v.files {
						v.write(persist.IdentityFile, "never changed")
					}
					identity := v.read(persist.IdentityFile)
					for step, i := range v.rng.Perm(len(operations)) {
						op := operations[i]
						t.Log(op.name)
						v.mark(fmt.Sprint("marker ", step))
						op.apply(v)
						v.wantMarker()
						if got := v.read(persist.IdentityFile); got != identity {
							t.Fatalf("the identity changed from %s to %s", identity, got)
						}
					}
				})
			})
		}
	}
}

// instanceKind selects the persistent data of a markedVM.
type instanceKind struct {
	name   string
	sticky bool
	// files replaces the VM with another task, whose "disks" are files in its sticky disk.
	files bool
}

// markedVM is a cluster with one VM job.
type markedVM struct {
	*cluster
	instanceKind
	rng         *rand.Rand
	revision    int
	image       string
	policy      *berthv1.DisconnectPolicy
	marker      string
	protected   bool
	group, task string
	// settings and edit change the job's config and group.
	settings settings
	edit     func(*berthv1.Group)
}

func newMarkedVM(t *testing.T, seed uint64, kind instanceKind) *markedVM {
	v := &markedVM{cluster: newCluster(t, 1, 3), rng: rand.New(rand.NewPCG(seed, 7)), instanceKind: kind, image: "/images/first"}
	v.group, v.task = "g", "t"
	for _, a := range v.agents {
		a.crash()
		a.extra = []drivers.Driver{fileVM{mock.New(a.host), filepath.Join(a.dir, "data")}}
		a.start()
	}
	return v
}

func (v *markedVM) conn() *grpc.ClientConn { return v.user["s1"] }

func (v *markedVM) must(_ any, err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatalf("%v\n%s", err, v.describe())
	}
}

func (v *markedVM) recycle() berthv1.RecycleServiceClient {
	return berthv1.NewRecycleServiceClient(v.conn())
}

// job returns the job as v describes it.
func (v *markedVM) job() *berthv1.Job {
	job := service("vm", 1)
	job.Protected = v.protected
	fields := map[string]any{"image": v.image, "disks": []any{map[string]any{"name": "data", "size_mib": 16}}}
	for path, value := range v.settings {
		setField(fields, vmSchema, path, value)
	}
	config, err := structpb.NewStruct(fields)
	v.must(nil, err)
	g, task := job.Groups[0], job.Groups[0].Tasks[0]
	task.Name, task.Driver, task.Config, task.Env = v.task, "qemu", config, map[string]string{"REVISION": fmt.Sprint(v.revision)}
	g.Name, g.Restart, g.OnDisconnect = v.group, nil, v.policy
	if v.sticky {
		g.Stateful = &berthv1.Stateful{StickyDisk: true}
	}
	if v.files {
		task.Driver, task.Config = "mock", &structpb.Struct{}
	}
	if v.edit != nil {
		v.edit(g)
	}
	return job
}

func (v *markedVM) run() {
	v.register(v.job())
	v.disturb()
}

// confirm is like run, but allows the version to replace disks.
func (v *markedVM) confirm() {
	v.must(call(v.cluster, registerJob, &berthv1.RegisterJobRequest{Job: v.job(), ReplaceDisks: true}))
	v.disturb()
}

// replace submits a version that replaces disks, which must be refused until it is confirmed.
func (v *markedVM) replace() {
	v.t.Helper()
	_, err := call(v.cluster, registerJob, &berthv1.RegisterJobRequest{Job: v.job()})
	if err == nil {
		v.wantMarker() // reports what the version has lost
	}
	if err == nil || problem.From(err).Field != "replace_disks" {
		v.t.Fatalf("got %v, want a refusal to replace disks", err)
	}
	v.confirm()
}

// disturb sometimes crashes an agent in the middle of whatever is happening.
func (v *markedVM) disturb() {
	time.Sleep(time.Duration(v.rng.IntN(300)) * time.Millisecond)
	if a := v.agents[v.rng.IntN(len(v.agents))]; a.proc != nil && v.rng.IntN(2) == 0 {
		a.crash()
		time.Sleep(time.Duration(v.rng.IntN(5)) * time.Second)
		a.start()
	}
	time.Sleep(10 * time.Second)
}

func (v *markedVM) await(what string, done func() bool) {
	v.t.Helper()
	for deadline := time.Now().Add(20 * time.Minute); !done(); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			for a := range v.leader().proc.Store().View().Allocs("") {
				v.t.Log(a)
			}
			for volume := range v.leader().proc.Store().View().Volumes("") {
				v.t.Log(volume)
			}
			v.t.Fatalf("timed out waiting for %s:\n%s\n%v", what, v.describe(), v.bin())
		}
	}
}

// find waits for an allocation of the job's version with the given status.
func (v *markedVM) find(status berthv1.Alloc_Status) (alloc *berthv1.Alloc, host *agentHost) {
	v.t.Helper()
	v.await("a "+status.String()+" VM", func() bool {
		view := v.leader().proc.Store().View()
		for alloc = range view.AllocsByJob("default", "vm") {
			current := alloc.Wanted() && alloc.GetStatus() == status && alloc.GetJobVersion() == view.Job("default", "vm").GetVersion()
			for _, host = range v.agents {
				if current && host.proc != nil && host.name == alloc.GetNodeName() && host.host.Runs(alloc.GetId()+"/"+v.task) == (status == berthv1.Alloc_running) {
					return true
				}
			}
		}
		return false
	})
	return alloc, host
}

func (v *markedVM) path(file string) string {
	v.t.Helper()
	a, h := v.find(berthv1.Alloc_running)
	dir := filepath.Join(h.dir, "data/allocs", a.GetId(), "shared/data")
	if !v.files {
		dir = persist.DiskDir(dir, v.task)
	}
	return filepath.Join(dir, file)
}

func (v *markedVM) read(file string) string {
	v.t.Helper()
	b, err := os.ReadFile(v.path(file))
	if !v.files || !errors.Is(err, fs.ErrNotExist) { // a new sticky disk has no files
		v.must(nil, err)
	}
	return string(b)
}

func (v *markedVM) write(file, text string) {
	v.t.Helper()
	v.must(nil, os.WriteFile(v.path(file), []byte(text), 0o600))
}

func (v *markedVM) mark(marker string) {
	v.marker = marker
	v.write("root.raw", marker)
	v.write("data.raw", marker)
}

func (v *markedVM) want(root, data string) {
	v.t.Helper()
	if r, d := v.read("root.raw"), v.read("data.raw"); r != root || d != data {
		v.t.Fatalf("the disks hold %q and %q, want %q and %q\n%s", r, d, root, data, v.describe())
	}
}

func (v *markedVM) wantMarker() { v.t.Helper(); v.want(v.marker, v.marker) }
