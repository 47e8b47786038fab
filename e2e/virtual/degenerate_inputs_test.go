package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func oneOf[T any](rng *rand.Rand, of ...T) T { return of[rng.IntN(len(of))] }

// someOf joins a random subset of lines, each with a probability of one in odds.
func someOf(rng *rand.Rand, odds int, lines ...string) string {
	var b strings.Builder
	for _, line := range lines {
		if rng.IntN(odds) == 0 {
			b.WriteString(strings.ReplaceAll(line, "; ", "\n") + "\n")
		}
	}
	return b.String()
}

// randomSpec returns a job spec that combines the settings that affect placement. Most are valid.
func randomSpec(rng *rand.Rand, name string) string {
	kind := oneOf(rng, "service", "service", "batch", "batch", "system", "sysbatch")
	spec := fmt.Sprintf("job %q {\ntype = %q\npriority = %d\n", name, kind, oneOf(rng, 1, 50, 100)) + someOf(rng, 12,
		`gang = true`, `max_run_time = "20s"`, `arch = ["amd64", "arm64"]; arch_weight "arm64" { weight = 2 }`,
		`update {; canary = "1"; promote = "healthy"; min_healthy_time = "1s"; }`)
	for group := range 1 + rng.IntN(2) {
		spec += fmt.Sprintf("group \"g%d\" {\n", group)
		if !strings.HasPrefix(kind, "sys") {
			spec += fmt.Sprintf("count = %d\n", oneOf(rng, 0, 1, 1, 2, 7, 100))
		}
		spec += someOf(rng, 12, `gang = true`, `whole_node = true`, `disk = "1GiB"`, `stateful {}`,
			`disruption { max_unavailable = "0" }`, `on_disconnect { lost_after = "0s" }`,
			`network {; port "a" {}; port "b" { static = 80 }; }`,
			fmt.Sprintf(`topology { policy = %q }`, oneOf(rng, "best-effort", "restricted", "single")),
			`spread { attribute = "node.rack" }`, `spread {; attribute = "node.name"; target "n0" { percent = 100 }; }`,
			`affinity {; attribute = "node.rack"; value = "r0"; weight = -50; }`, `constraint { operator = "distinct_hosts" }`,
			fmt.Sprintf(`constraint {; attribute = "node.rack"; operator = %q; }`, oneOf(rng, "distinct_property", "same_property")))
		resources := oneOf(rng, "", `cpu = "1m"`, `cpu = 3`, `cores = 1`, "cores = 3\ncore_unit = \"thread\"") + "\n" +
			oneOf(rng, "", "", `device "gpu" {}`, `device "gpu" { count = 8 }`, `device "gpu" { share = "250m" }`, `device "fpga" {}`) + "\n" +
			someOf(rng, 6, `memory = "3GiB"`)
		spec += fmt.Sprintf("task \"t\" {\ndriver = \"mock\"\nresources {\n%s}\n}\n}\n", resources)
	}
	return spec + "}\n"
}

// randomNode returns a node that may lack any resource: cells, cores, memory, disk, ports, healthy
// devices or a driver.
func randomNode(rng *rand.Rand, name string) *berthv1.Node {
	n := &berthv1.Node{Id: "id-" + name, Name: name, Pool: "default", Arch: oneOf(rng, "amd64", "amd64", "arm64"), Address: "192.0.2.1",
		Attributes: oneOf(rng, nil, map[string]string{"node.rack": "r0"}, map[string]string{"node.rack": "r1"}),
		Drivers:    []*berthv1.DriverInfo{{Name: "mock", Healthy: rng.IntN(8) > 0}},
		Hardware:   &berthv1.Hardware{DiskMib: oneOf[uint64](rng, 0, 1<<16, 1<<16, 1<<16)}}
	if rng.IntN(4) > 0 {
		n.MinPort, n.MaxPort = 20000, oneOf[uint32](rng, 20000, 21000)
	}
	cpu := 0
	for id := range uint32(oneOf(rng, 0, 1, 1, 2, 2)) {
		cell := &berthv1.Cell{Id: id, MemoryMib: oneOf[uint64](rng, 0, 64, 8192, 8192)}
		for range oneOf(rng, 0, 1, 4, 4) {
			threads := 1 + rng.IntN(2)
			cell.Cores = append(cell.Cores, fmt.Sprintf("%d-%d", cpu, cpu+threads-1))
			cpu += threads
		}
		if rng.IntN(8) == 0 {
			cell.ReservedCpus, cell.ReservedMemoryMib = strings.Join(cell.GetCores(), ","), cell.GetMemoryMib()
		}
		n.Hardware.Cells = append(n.Hardware.Cells, cell)
	}
	for i := range oneOf(rng, 0, 0, 1, 8) {
		n.Hardware.Devices = append(n.Hardware.Devices, &berthv1.Device{Id: fmt.Sprint("gpu", i), Kind: "gpu", Model: "m",
			Cell: int32(rng.IntN(len(n.Hardware.GetCells())+1)) - 1, Healthy: rng.IntN(4) > 0, ShareableMilli: oneOf[uint32](rng, 0, 1000)})
	}
	return n
}

// toggleNode disconnects a node, or connects it with new hardware.
func (f *oddFleet) toggleNode(name string) {
	if disconnect := f.sessions[name]; disconnect != nil {
		disconnect()
		if delete(f.sessions, name); f.rng.IntN(2) == 0 {
			return
		}
	}
	ctx, cancel := context.WithCancel(f.t.Context())
	f.sessions[name] = cancel
	stream, err := berthv1.NewAgentServiceClient(f.conn).Session(ctx)
	if err != nil {
		f.t.Fatal(err)
	}
	go serveSession(ctx, stream, randomNode(f.rng, name))
}

// serveSession reports wanted allocations as running and the others as complete, until the session
// ends.
func serveSession(ctx context.Context, stream grpc.BidiStreamingClient[berthv1.AgentMessage, berthv1.ServerMessage], node *berthv1.Node) {
	reports := make(chan *berthv1.StatusReport)
	go func() {
		for m, err := stream.Recv(); err == nil; m, err = stream.Recv() {
			report := &berthv1.StatusReport{Sequence: 1}
			for _, a := range m.GetAssignments().GetAllocs() {
				status := berthv1.Alloc_complete
				if a.Wanted() && !a.Ended() {
					status = berthv1.Alloc_running
				}
				report.Updates = append(report.Updates, &berthv1.AllocStatusUpdate{AllocId: a.GetId(), Status: status})
			}
			if len(report.GetUpdates()) > 0 {
				select {
				case reports <- report:
				case <-ctx.Done():
				}
			}
		}
	}()
	for m := (&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Hello{Hello: &berthv1.Hello{Node: node, Protocol: 2}}}); stream.Send(m) == nil; {
		select {
		case report := <-reports:
			m = &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Report{Report: report}}
		case <-time.After(time.Second):
			m = &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Heartbeat{Heartbeat: &berthv1.Heartbeat{}}}
		case <-ctx.Done():
			return
		}
	}
}
