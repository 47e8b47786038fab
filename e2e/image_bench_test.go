package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/testkit/testimage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	imageAgents = 20
	imageBytes  = 32 << 20
	// originRate is in bytes per second. All agents share this host's CPUs for TLS, hashing and
	// unpacking, so with a much faster origin the benchmark would measure those.
	originRate  = 8 << 20
	singlePulls = 3
)

// BenchmarkImageDistribution times jobs from submission until all their containers run, in a cluster
// with agent.image_peers and in one without. Each agent is a process with its own containerd, and
// each job has a new, incompressible image.
func BenchmarkImageDistribution(b *testing.B) {
	if why := unable(); why != "" {
		b.Skip(why)
	}
	for _, program := range []string{"containerd", "runc", "busybox"} {
		if _, err := exec.LookPath(program); err != nil {
			b.Skip("needs " + program)
		}
	}
	for b.Loop() {
		direct, peers := measureImages(b, false), measureImages(b, true)
		b.ReportMetric(direct.originSizes, "direct-origin-x-image")
		b.ReportMetric(peers.originSizes, "origin-x-image")
		b.ReportMetric(direct.rollout, "direct-rollout-s")
		b.ReportMetric(peers.rollout, "rollout-s")
		b.ReportMetric(peers.rollout/direct.rollout, "rollout-x-direct")
		b.ReportMetric(direct.single, "direct-single-s")
		b.ReportMetric(peers.single/direct.single, "single-x-direct")
	}
}

// imageResult holds times in seconds, and the origin's bytes in the rollout as a multiple of the image.
type imageResult struct{ rollout, single, originSizes float64 }

func measureImages(b *testing.B, peers bool) (r imageResult) {
	origin := testimage.NewOrigin(originRate)
	registry := httptest.NewServer(origin)
	defer registry.Close()
	c, stop := startAgents(b, peers)
	defer stop()
	run := func(name string, size, count int) (seconds, originSizes float64) {
		data := make([]byte, size)
		rand.Read(data)
		img, err := testimage.Spec{Busybox: true, Text: map[string]string{"/data": string(data)}}.Build()
		check(b, err)
		layers, err := origin.Add(name, img)
		check(b, err)
		origin.Sent.Store(0)
		took := timeJob(b, c, name, registry.Listener.Addr().String()+"/app:"+name, count)
		return took.Seconds(), float64(origin.Sent.Load()) / float64(layers)
	}
	run("warm-up", 1, imageAgents) // starts containerd
	var singles []float64
	for i := range singlePulls {
		seconds, _ := run(fmt.Sprint("single", i), imageBytes, 1)
		singles = append(singles, seconds)
	}
	slices.Sort(singles)
	r.single = singles[singlePulls/2]
	r.rollout, r.originSizes = run("rollout", imageBytes, imageAgents)
	return r
}

// timeJob runs a container on each of count nodes, stops them, and returns how long they took to start.
func timeJob(b *testing.B, c *client.Client, name, image string, count int) time.Duration {
	ctx := b.Context()
	config, err := structpb.NewStruct(map[string]any{"image": image, "args": []any{"sleep", "3600"}})
	check(b, err)
	await := func(running int) {
		poll(b, func() bool {
			s, err := c.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Job: name})
			return err == nil && int(s.GetGroups()[0].GetRunning()) == running
		})
	}
	began := time.Now()
	_, err = c.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: &berthv1.Job{Name: name, Groups: []*berthv1.Group{{
		Name: "app", Count: proto.Uint32(uint32(count)), DiskMib: 1, Constraints: []*berthv1.Constraint{{Operator: "distinct_hosts"}},
		Tasks: []*berthv1.Task{{Name: "app", Driver: "container", KillSignal: "SIGKILL", Config: config}},
	}}}})
	check(b, err)
	defer func() {
		_, err := c.Jobs.StopJob(ctx, &berthv1.StopJobRequest{Job: name})
		check(b, err)
		await(0)
	}()
	await(count)
	list, err := c.Allocs.ListAllocs(ctx, &berthv1.ListAllocsRequest{Job: name})
	check(b, err)
	var took time.Duration
	for _, alloc := range list.GetAllocs() {
		took = max(took, alloc.GetTasks()[0].GetStartTime().AsTime().Sub(began))
	}
	return took
}

// startAgents starts a server and imageAgents agents in racks of five.
func startAgents(b *testing.B, peers bool) (c *client.Client, stop func()) {
	dir, err := os.MkdirTemp(root, "") //nolint:usetesting // b.TempDir removes without looking for mounts
	check(b, err)
	var daemons []*exec.Cmd
	stop = func() {
		for _, cmd := range slices.Backward(daemons) {
			_ = cmd.Process.Signal(syscall.SIGTERM)
			_ = cmd.Wait()
		}
		daemons = nil
		killBelow(dir)
	}
	b.Cleanup(stop)
	start := func(name string, env []string, args ...string) {
		cmd := exec.Command(filepath.Join(bin, "berth"), append(args, "-name", name, "-data-dir", filepath.Join(dir, name), "-config", b.TempDir())...)
		log, err := os.Create(filepath.Join(dir, name+".log"))
		check(b, err)
		defer log.Close()
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), log, log
		check(b, cmd.Start())
		daemons = append(daemons, cmd)
	}
	port, args := takePorts(4+imageAgents), []string{"server", "-bootstrap-expect", "1"}
	for i, flag := range []string{"-grpc-addr", "-http-addr", "-raft-addr", "-gossip-addr"} {
		args = append(args, flag, fmt.Sprint("127.0.0.1:", port+i))
	}
	start("server", []string{"BERTH_SERVER_HEARTBEAT_TTL=5m"}, args...)
	for i := range imageAgents {
		start(fmt.Sprint("n", i), []string{
			"BERTH_AGENT_DNS_DISABLED=true", "BERTH_AGENT_CONTAINER_PRIVATE=true", "DOCKER_CONFIG=" + dir, "BERTH_AGENT_CONDITIONS_ROOT=" + dir,
			fmt.Sprint("BERTH_AGENT_IMAGE_PEERS_ENABLED=", peers), "BERTH_AGENT_IMAGE_PEERS_ADDRESS=127.0.0.1", fmt.Sprint("BERTH_AGENT_IMAGE_PEERS_PORT=", port+4+i),
		}, "agent", "-servers", fmt.Sprint("127.0.0.1:", port), "-drivers", "container", "-meta", fmt.Sprint("rack=r", i/5))
	}
	c, err = client.New(client.Config{Address: fmt.Sprint("127.0.0.1:", port)})
	check(b, err)
	b.Cleanup(func() { _ = c.Close() })
	poll(b, func() bool {
		list, _ := c.Nodes.ListNodes(b.Context(), &berthv1.ListNodesRequest{Filter: `status == "ready"`})
		return len(list.GetNodes()) == imageAgents
	})
	return c, stop
}
