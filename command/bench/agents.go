package bench

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// connsPerServer is the number of shared connections per server. One HTTP/2 connection could carry
// all sessions, but a few spread the work.
const connsPerServer = 2

// maxConcurrentOpens limits concurrent session setups per server. The agents of a real fleet do
// not all connect simultaneously, and the benchmark measures the servers' admission rate.
const maxConcurrentOpens = 256

// agents simulates sessions that report their assignments as running without running them. They
// decode as little as possible, so that the servers dominate the measurement.
type agents struct {
	nodes []*berthv1.Node
	// onArrival is called when n new allocations of a job reach an agent. server is the index of
	// the server that holds the agent's session.
	onArrival func(job string, server, n int, at time.Time)

	dir      string // see Fleet
	ownConns bool
	usage    bool
	keys     *pki.ServerKeys // nil if unsecured
}

// newNode returns node i, with 2 cells of 32 threads and 128 GiB. Its session is on server i
// modulo servers.
func newNode(i, servers int) *berthv1.Node {
	cell := func(id uint32) *berthv1.Cell {
		c := &berthv1.Cell{Id: id, MemoryMib: 128 << 10, Distances: []uint32{10 + 10*id, 20 - 10*id}}
		for core := range uint32(16) {
			first := id*16 + core
			c.Cores = append(c.Cores, fmt.Sprintf("%d,%d", first, first+32))
		}
		return c
	}
	return &berthv1.Node{
		Id: uuid.NewString(), Name: fmt.Sprintf("sim-%05d", i), Pool: "default", Arch: "amd64",
		Attributes: map[string]string{"node.rack": fmt.Sprint("r", i/32), "kernel.name": "linux", "sim.server": fmt.Sprint(i % servers)},
		Hardware:   &berthv1.Hardware{Cells: []*berthv1.Cell{cell(0), cell(1)}, DiskMib: 4 << 20},
		Drivers:    []*berthv1.DriverInfo{{Name: "mock", Healthy: true}},
		MinPort:    20000, MaxPort: 32000, Address: "127.0.0.1", Version: "sim", FeatureLevel: berthv1.FeatureLevel(),
	}
}

func connect(target string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient(target, append(options, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20), grpc.ForceCodecV2(inspect.SessionCodec())))...)
}

// run keeps a session open for each node until ctx is cancelled. It calls ready once all are open.
func (a *agents) run(ctx context.Context, servers []string, ready func()) (err error) {
	if a.keys, err = loadKeys(a.dir); err != nil {
		return err
	}
	var clients []link
	for range connsPerServer {
		for i, address := range servers {
			conn, err := connect("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				return fmt.Errorf("connecting to %s: %w", address, err)
			}
			defer func() { _ = conn.Close() }()
			clients = append(clients, link{conn, i})
		}
	}
	var open sync.WaitGroup
	open.Add(len(a.nodes))
	group, ctx := errgroup.WithContext(ctx)
	slots := make(chan struct{}, maxConcurrentOpens*len(servers))
	group.Go(func() error {
		for i, node := range a.nodes {
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return nil
			}
			opened := func() {
				open.Done()
				<-slots
			}
			group.Go(func() error { return a.session(ctx, clients, i, node, opened) })
		}
		return nil
	})
	go func() {
		open.Wait()
		ready()
	}()
	return group.Wait()
}
