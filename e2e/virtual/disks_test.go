package virtual

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestMarkedDisksSurviveRandomOperations applies operations to a VM in random order, and crashes
// agents in between. After each one the VM must run with its identity and with the marker that was
// written last, so an outdated copy fails the test just as an empty disk does.
func TestMarkedDisksSurviveRandomOperations(t *testing.T) {
	for seed := range seeds(6) {
		for _, sticky := range []bool{false, true} {
			t.Run(fmt.Sprintf("seed=%d,sticky=%t", seed, sticky), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					v := newMarkedVM(t, uint64(seed), sticky)
					defer v.close()
					v.run()
					identity := v.read(persist.IdentityFile)
					for step, i := range v.rng.Perm(len(diskOperations)) {
						op := diskOperations[i]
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

// markedVM is a cluster with one VM job.
type markedVM struct {
	*cluster
	rng      *rand.Rand
	sticky   bool
	count    int
	revision int
	image    string
	policy   *berthv1.DisconnectPolicy
	marker   string
}

func newMarkedVM(t *testing.T, seed uint64, sticky bool) *markedVM {
	v := &markedVM{cluster: newCluster(t, 1, 3), rng: rand.New(rand.NewPCG(seed, 7)), sticky: sticky, count: 1, image: "/images/first"}
	for _, a := range v.agents {
		a.crash()
		a.extra = []drivers.Driver{fileVM{mock.New(a.host)}}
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

// run registers the job as v describes it.
func (v *markedVM) run() {
	job := service("vm", v.count)
	g := job.Groups[0]
	config, err := structpb.NewStruct(map[string]any{"image": v.image, "disks": []any{map[string]any{"name": "data", "size_mib": 16}}})
	v.must(nil, err)
	g.Tasks[0].Driver, g.Tasks[0].Config, g.Tasks[0].Env = "qemu", config, map[string]string{"REVISION": fmt.Sprint(v.revision)}
	g.Restart, g.OnDisconnect = nil, v.policy
	if v.sticky {
		g.Stateful = &berthv1.Stateful{StickyDisk: true}
	}
	v.register(job)
	v.disturb()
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
				if current && host.proc != nil && host.name == alloc.GetNodeName() && host.host.Runs(alloc.GetId()+"/t") == (status == berthv1.Alloc_running) {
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
	return filepath.Join(persist.DiskDir(filepath.Join(h.dir, "data/allocs", a.GetId(), "shared/data"), "t"), file)
}

func (v *markedVM) read(file string) string {
	v.t.Helper()
	b, err := os.ReadFile(v.path(file))
	v.must(nil, err)
	return string(b)
}

func (v *markedVM) mark(marker string) {
	v.marker = marker
	for _, file := range []string{"root.raw", "data.raw"} {
		v.must(nil, os.WriteFile(v.path(file), []byte(marker), 0o600))
	}
}

func (v *markedVM) want(root, data string) {
	v.t.Helper()
	if r, d := v.read("root.raw"), v.read("data.raw"); r != root || d != data {
		v.t.Fatalf("the disks hold %q and %q, want %q and %q\n%s", r, d, root, data, v.describe())
	}
}

func (v *markedVM) wantMarker() { v.t.Helper(); v.want(v.marker, v.marker) }

// fileVM stands in for the qemu driver. Its tasks are the mock driver's, and its disks are empty files.
type fileVM struct{ drivers.Driver }

func (fileVM) Info() drivers.Info { return drivers.Info{Name: "qemu"} }

func (fileVM) Probe(context.Context) (*berthv1.DriverInfo, error) {
	return &berthv1.DriverInfo{Healthy: true}, nil
}

func (d fileVM) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	dir := persist.DiskDir(filepath.Join(t.Dirs.Shared, "data"), t.Name)
	err := os.MkdirAll(dir, 0o700)
	for file, content := range map[string]string{"root.raw": "", "data.raw": "", persist.IdentityFile: t.ID} {
		if _, missing := os.Stat(filepath.Join(dir, file)); missing != nil {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600))
		}
	}
	return errors.Join(err, d.Driver.Prepare(ctx, withoutConfig(t), progress))
}

func (d fileVM) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	return d.Driver.Start(ctx, withoutConfig(t))
}

func withoutConfig(t *drivers.Task) *drivers.Task {
	bare := *t
	bare.Config = nil
	return &bare
}
