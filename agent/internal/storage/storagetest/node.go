// Package storagetest is the conformance suite of the storage backends. It drives real managers as
// the leader and the volume hook would. Only tests import it.
package storagetest

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/agent/internal/storage/nbdfile"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Servers admits every writer of the volumes that it knows, and records the writers' clients.
type Servers struct {
	volumes sync.Map // *berthv1.VolumeAccess by name
	clients sync.Map // []string by allocation
	faults  sync.Map // the last reported fault by allocation
	// Qcow2 is VolumeAccess.allow_qcow2 of the volumes.
	Qcow2 bool
	// Down makes every call fail.
	Down atomic.Bool
	// AfterOpen, unless nil, is called once the result of OpenVolume is fixed.
	AfterOpen func()
}

// OpenPool implements manager.Servers.
func (*Servers) OpenPool(context.Context, *berthv1.OpenPoolRequest) (*berthv1.PoolAccess, error) {
	return nil, errors.ErrUnsupported
}

// OpenVolume implements manager.Servers.
func (s *Servers) OpenVolume(_ context.Context, q *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	access, ok := s.volumes.Load(q.GetName())
	if !ok || s.Down.Load() {
		return nil, problem.New(problem.Unavailable, "", "no server")
	}
	s.faults.Store(q.GetAllocId(), q.GetFault())
	if len(q.GetClients()) > 0 {
		s.clients.Store(q.GetAllocId(), slices.Clone(q.GetClients()))
	}
	if s.AfterOpen != nil {
		defer s.AfterOpen()
	}
	return proto.CloneOf(access.(*berthv1.VolumeAccess)), nil
}

// Clients returns the clients that an allocation has last reported.
func (s *Servers) Clients(alloc string) []string {
	stored, _ := s.clients.Load(alloc)
	clients, _ := stored.([]string)
	return clients
}

// CloseVolume implements manager.Servers.
func (*Servers) CloseVolume(context.Context, *berthv1.OpenVolumeRequest) error { return nil }

// Volume declares a volume that does not exist in its pool yet.
func (s *Servers) Volume(pool *berthv1.PoolAccess, spec *berthv1.VolumeSpec) *berthv1.VolumeAccess {
	id := uuid.NewString()
	v := &berthv1.VolumeAccess{Pool: pool, AllowQcow2: s.Qcow2, Volume: &berthv1.Volume{
		Namespace: "default", Name: "v" + id[:8], Spec: spec, State: &berthv1.VolumeState{Id: id, Pool: pool.GetName(), SizeMib: spec.GetSizeMib()},
	}}
	if spec.GetEncrypted() {
		v.Key = []byte(rand.Text())
	}
	s.volumes.Store(v.Volume.Name, v)
	return v
}

// Node is the storage of one agent.
type Node struct {
	*manager.Manager
	ID, Dir string
	t       testing.TB
	servers *Servers
	images  image.Cluster
}

// NewNode returns a node whose attachments are removed with the test. images may be nil.
func NewNode(t testing.TB, servers *Servers, images image.Cluster) *Node {
	t.Helper()
	if err := storage.Need("qemu-img", "qemu-io", "qemu-storage-daemon", "mkfs.xfs", "mkfs.ext4"); err != nil || os.Geteuid() != 0 {
		t.Skipf("volumes need root and their programs: %v", err)
	}
	n := &Node{ID: uuid.NewString(), Dir: t.TempDir(), t: t, servers: servers, images: images}
	n.Restart()
	t.Cleanup(func() {
		if err := n.Stop(context.Background()); err != nil {
			t.Errorf("stopping the node: %v", err)
		}
		if left, _ := storage.Mounts(n.Dir); len(left) > 0 {
			t.Errorf("%s is still mounted", left[0].Mountpoint)
			_ = storage.DetachMounts(n.Dir)
		}
	})
	return n
}

// Restart replaces the manager, as a restart of the agent does.
func (n *Node) Restart() {
	n.Manager = manager.New(manager.Config{
		NodeID: n.ID, NodeName: n.ID[:8], DataDir: n.Dir, RunDir: filepath.Join(n.Dir, "run"), Servers: n.servers, Images: n.images,
		OnChange: func() {}, Log: slog.New(slog.DiscardHandler),
	})
}

// Order performs an order that must succeed. After a create, it stores the result in the volume.
func (n *Node) Order(order *berthv1.VolumeOrder) *berthv1.VolumeResult {
	n.t.Helper()
	result, err := n.Serve(context.Background(), order, nil)
	if err != nil {
		n.t.Fatalf("%s: %v", order.GetAction(), err)
	}
	switch state := order.GetAccess().GetVolume().GetState(); order.GetAction() {
	case berthv1.VolumeOrder_create:
		state.Handle, state.SizeMib = result.GetHandle(), result.GetSizeMib()
	case berthv1.VolumeOrder_update:
		state.SizeMib = result.GetSizeMib()
	case berthv1.VolumeOrder_snapshot:
		state.Snapshots = append(state.Snapshots, result.GetSnapshot())
	}
	return result
}

// Do is Order for an action on a volume, or on its named snapshot.
func (n *Node) Do(action berthv1.VolumeOrder_Action, v *berthv1.VolumeAccess, name string) *berthv1.VolumeResult {
	n.t.Helper()
	return n.Order(&berthv1.VolumeOrder{Action: action, Access: v, Name: name})
}

// Claim returns a single-writer claim.
func Claim(alloc string, v *berthv1.VolumeAccess) manager.Claim {
	return manager.Claim{Alloc: alloc, Name: v.GetVolume().GetName(), Access: berthv1.AccessSingleWriter}
}

// Use opens a volume.
func (n *Node) Use(c manager.Claim) manager.Opened {
	n.t.Helper()
	opened, err := n.Open(context.Background(), c)
	if err != nil {
		n.t.Fatalf("opening the volume: %v", err)
	}
	return opened
}

// Release closes an allocation's volumes.
func (n *Node) Release(alloc string) {
	n.t.Helper()
	if err := n.Close(context.Background(), alloc); err != nil {
		n.t.Fatal(err)
	}
}

// watch runs the node's monitor, and returns a claim whose failure is sent to the channel.
func (n *Node) watch(c manager.Claim) (manager.Claim, <-chan string) {
	failed := make(chan string, 1)
	c.Fail = func(reason string) { failed <- reason }
	go n.Run(n.t.Context())
	return c, failed
}

func await(t testing.TB, failed <-chan string) string {
	t.Helper()
	select {
	case reason := <-failed:
		return reason
	case <-time.After(5 * time.Minute):
		t.Fatal("the allocation was not stopped")
		return ""
	}
}

// crashEnv holds a crashStep for a child process.
const crashEnv = "BERTH_TEST_STORAGE_STEP"

// crashStep is an order, or the opening or closing of its volume.
type crashStep struct {
	ID, Dir     string
	Order       []byte
	Open, Close bool
	// Programs is the number of programs after which the process is killed.
	Programs int32
}

// Main must be called by TestMain. In a child process, it runs a helper or the step of a crash test.
func Main() {
	reexec.Dispatch(extents.Helper, nbdfile.Helper, sharedfs.Helper, tree.Helper)
	var step crashStep
	order := &berthv1.VolumeOrder{}
	if json.Unmarshal([]byte(os.Getenv(crashEnv)), &step) != nil || proto.Unmarshal(step.Order, order) != nil {
		return
	}
	storage.Failpoint = func() {
		if atomic.AddInt32(&step.Programs, -1) == 0 {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
	}
	n := &Node{ID: step.ID, Dir: step.Dir, servers: &Servers{}, images: testImages{}}
	n.servers.volumes.Store(order.GetAccess().GetVolume().GetName(), order.GetAccess())
	n.Restart()
	var err error
	switch ctx := context.Background(); {
	case step.Open:
		_, err = n.Open(ctx, Claim("a", order.GetAccess()))
	case step.Close:
		err = n.Close(ctx, "a")
	default:
		_, err = n.Serve(ctx, order, nil)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// crashing repeats a step in agents that are killed after their first, second, ... program, until one
// completes it. It returns the number of crashes.
func (n *Node) crashing(step crashStep, order *berthv1.VolumeOrder) int {
	n.t.Helper()
	step.ID, step.Dir = n.ID, n.Dir
	step.Order, _ = proto.Marshal(order)
	for step.Programs = 1; ; step.Programs++ {
		text, _ := json.Marshal(step)
		cmd := exec.Command("/proc/self/exe")
		cmd.Env = append(os.Environ(), crashEnv+"="+string(text))
		out, err := cmd.CombinedOutput()
		if err == nil {
			return int(step.Programs) - 1
		} else if cmd.ProcessState == nil || cmd.ProcessState.Exited() {
			n.t.Fatalf("%s (open: %t, close: %t) after %d crashes: %v: %s", order.GetAction(), step.Open, step.Close, step.Programs-1, err, out)
		}
	}
}

// recording is a manager.Stream that replays what was sent to it.
type recording struct{ chunks []*berthv1.FileChunk }

func (r *recording) Send(c *berthv1.FileChunk) error {
	r.chunks = append(r.chunks, c)
	return nil
}

func (r *recording) Recv() (c *berthv1.FileChunk, err error) {
	if len(r.chunks) == 0 {
		return nil, io.EOF
	}
	c, r.chunks = r.chunks[0], r.chunks[1:]
	return c, nil
}
