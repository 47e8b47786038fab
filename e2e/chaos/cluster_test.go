package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	callTimeout   = 3 * time.Second
	settleTimeout = 3 * time.Minute
	diskSize      = "size=8g"
)

type process struct {
	*os.Process
	exited chan struct{}
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// server is the host of a server or of a worker.
type server struct {
	name, dir, ip string
	process       *process // nil while the server is expected to be down
}

// cluster is a set of servers, workers, and one agent with the mock driver that no fault targets.
// Only anyServer is safe for concurrent use.
type cluster struct {
	t       *testing.T
	random  *rand.Rand
	logs    string
	servers []*server
	workers []*server
	pool    []string                    // IP addresses for servers, with two to spare
	conns   map[string]*grpc.ClientConn // by IP address
	starts  int
}

func newCluster(t *testing.T, size int) *cluster {
	c := &cluster{t: t, random: rand.New(rand.NewPCG(*seed, uint64(size))), logs: logDir(t), conns: map[string]*grpc.ClientConn{}}
	for i := range size + 2 {
		c.pool = append(c.pool, fmt.Sprintf("192.0.2.%d%d", size, i+1))
	}
	for i := range size {
		name := fmt.Sprintf("s%d%d", size, i+1)
		s := &server{name: name, dir: filepath.Join("/run", name)}
		must(t, os.Mkdir(s.dir, 0o700))
		must(t, syscall.Mount("tmpfs", s.dir, "tmpfs", 0, diskSize))
		c.attach(s)
		c.assign(s, c.pool[i])
		c.servers = append(c.servers, s)
	}
	joinToken, admin := c.secure()
	for _, address := range c.pool {
		conn, err := grpc.NewClient("passthrough:///"+address+":7461", append(admin, grpc.WithNoProxy(), grpc.WithUnaryInterceptor(withTimeout),
			grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: 2 * time.Second,
				Backoff: backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}}))...)
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		c.conns[address] = conn
	}
	c.start(c.servers...)
	c.enroll("join", "agent", fmt.Sprint("/run/agent", size), joinToken)
	c.spawn("agent", os.Getenv("BERTH_BINARY"), "agent", "-config", c.configDir("agent"),
		"-drivers", "mock", "-servers", strings.Join(c.pool[:size], ","))
	c.addWorkers(joinToken)
	return c
}

// logDir creates a directory that is kept if the test fails. It also holds the daemons' configuration.
func logDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "berth-chaos-") //nolint:usetesting // outlives a failed test
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("seed %d; logs are in %s", *seed, dir)
		} else {
			must(t, os.RemoveAll(dir))
		}
	})
	// The short grace makes faults cause membership changes.
	must(t, os.WriteFile(filepath.Join(dir, "berth.hcl"), []byte("insecure = true\n"+`server { dead_server_grace = "5s" }`), 0o600))
	return dir
}

func withTimeout(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return invoke(ctx, method, req, resp, conn, options...)
}

func (c *cluster) spawn(name, program string, args ...string) *process {
	log, err := os.OpenFile(filepath.Join(c.logs, name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(c.t, err)
	defer func() { _ = log.Close() }()
	cmd := exec.CommandContext(c.t.Context(), program, args...)
	cmd.Env = []string{"GOMAXPROCS=2", "BERTH_AGENT_DNS_DISABLED=true", "BERTH_AGENT_QEMU_ALLOW_EMULATION=true", "BERTH_AGENT_ADDRESS=" + routerIP}
	cmd.Stdout, cmd.Stderr = log, log
	must(c.t, cmd.Start())
	p := &process{cmd.Process, make(chan struct{})}
	go func() { _ = cmd.Wait(); close(p.exited) }()
	c.t.Cleanup(func() { <-p.exited })
	return p
}

// start starts servers with the original join addresses and waits until they have opened their logs.
func (c *cluster) start(servers ...*server) {
	size := len(c.servers)
	for _, s := range servers {
		c.starts++
		s.process = c.spawn(s.name, "ip", "netns", "exec", s.name, os.Getenv("BERTH_BINARY"), "server", "-config", c.logs, "-config", c.configDir(s.name),
			"-data-dir", s.dir, "-bind", s.ip, "-bootstrap-expect", strconv.Itoa(size), "-join", strings.Join(c.pool[:size], ","))
	}
	for _, s := range servers {
		c.eventually("the start of "+s.name, func() error { _, err := c.peers(s); return err })
	}
}

func (c *cluster) signal(sig syscall.Signal, servers ...*server) {
	c.checkRunning()
	for _, s := range servers {
		must(c.t, s.process.Signal(sig))
	}
}

// stop signals servers and waits for them to exit.
func (c *cluster) stop(sig syscall.Signal, servers ...*server) {
	c.signal(sig, servers...)
	for _, s := range servers {
		select {
		case <-s.process.exited:
			s.process = nil
		case <-time.After(settleTimeout):
			_ = s.process.Signal(syscall.SIGQUIT) // logs the goroutines
			<-s.process.exited
			c.t.Fatalf("%s did not exit", s.name)
		}
	}
}

// logTail returns the end of a server's log.
func (c *cluster) logTail(s *server) string {
	log, err := os.ReadFile(filepath.Join(c.logs, s.name+".log"))
	must(c.t, err)
	return string(log[max(0, len(log)-1500):])
}

// checkRunning fails the test if a server or worker has crashed or failed to start.
func (c *cluster) checkRunning() {
	for _, s := range slices.Concat(c.servers, c.workers) {
		if s.process != nil && !s.process.running() {
			c.t.Fatalf("%s exited unexpectedly:\n%s", s.name, c.logTail(s))
		}
	}
}

func (c *cluster) eventually(what string, try func() error) {
	c.t.Helper()
	for deadline := time.Now().Add(settleTimeout); ; time.Sleep(100 * time.Millisecond) {
		c.checkRunning()
		err := try()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s: %v", what, err)
		}
	}
}

// anyServer returns a random connection, preferably an established one.
func (c *cluster) anyServer() (conn *grpc.ClientConn) {
	for _, i := range rand.Perm(len(c.pool)) {
		if conn = c.conns[c.pool[i]]; conn.GetState() == connectivity.Ready {
			break
		}
	}
	return conn
}

// peers returns a server's own view of the Raft configuration.
func (c *cluster) peers(s *server) ([]*berthv1.RaftPeer, error) {
	resp, err := berthv1.NewOperatorServiceClient(c.conns[s.ip]).GetRaft(c.t.Context(), &berthv1.GetRaftRequest{Stale: true})
	return resp.GetPeers(), err
}

func (c *cluster) leader() (leader *server) {
	c.eventually("a leader", func() error {
		for _, leader = range c.servers {
			if h, _ := berthv1.NewStatusServiceClient(c.conns[leader.ip]).GetHealth(c.t.Context(), &berthv1.GetHealthRequest{}); h.GetLeader() {
				return nil
			}
		}
		return errors.New("no server is the leader")
	})
	return leader
}

// converged checks that every server knows a leader and sees all servers as live voters at their current addresses.
func (c *cluster) converged() error {
	for _, s := range c.servers {
		peers, err := c.peers(s)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		ok := len(peers) == len(c.servers) && slices.ContainsFunc(peers, (*berthv1.RaftPeer).GetLeader)
		for _, want := range c.servers {
			ok = ok && slices.ContainsFunc(peers, func(p *berthv1.RaftPeer) bool {
				return p.GetName() == want.name && p.GetAddress() == want.ip+":7462" && p.GetVoter() && p.GetAlive()
			})
		}
		if !ok {
			return fmt.Errorf("%s has peers %v", s.name, peers)
		}
	}
	return nil
}
