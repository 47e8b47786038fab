package plan

import (
	"bytes"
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

	"github.com/berthd/berth/internal/testkit/suite"
)

// ganetiLimit is the CPU time after which a program of Ganeti is stopped, in seconds.
const ganetiLimit = 60

// writeForGaneti writes the cluster in the text format of htools(1), and returns the file's path.
func (p *plainCluster) writeForGaneti(tb testing.TB) string {
	const group = "00000000-0000-0000-0000-000000000001"
	var nodes, instances bytes.Buffer
	for i, guests := range p.hosts {
		// Ganeti refuses an instance that would leave a node no memory at all.
		total, role := p.memoryMiB+1, map[bool]string{true: "M", false: "N"}[i == 0]
		free := total
		for k, g := range guests {
			reserved := p.compile(tb, g).LeastUse().MemoryMiB
			free -= reserved
			fmt.Fprintf(&instances, "vm%d-%d|%d|1024|%d|running|Y|h%d||rbd||1|-|N\n", i, k, reserved, g.cores, i)
		}
		fmt.Fprintf(&nodes, "h%d|%d|0|%d|1048576|1048576|%d|%s|%s|1||N|0|0|1.0\n", i, total, free, p.cores, role, group)
	}
	const policy = "|1024,1,1024,1,1,1|1024,1,1024,0,0,0;1048576,64,1048576,16,8,12|rbd|1.0|1000.0\n"
	path, text := filepath.Join(tb.TempDir(), "cluster.data"), fmt.Sprintf("default|%s|preferred||\n\n%s\n%s\n\n%sdefault%s", group, &nodes, &instances, policy, policy)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
	return path
}

// ganeti runs hcheck or hspace on the cluster, and returns one variable of its output and its CPU time.
// finished is false if it has reached ganetiLimit.
func (p *plainCluster) ganeti(tb testing.TB, program, variable string, args ...string) (value int, cpu time.Duration, finished bool) {
	if _, err := exec.LookPath(program); err != nil {
		tb.Skipf("%s is not installed (package ganeti-htools)", program)
	}
	args = append([]string{fmt.Sprint("--cpu=", ganetiLimit), program, "--text-data", p.writeForGaneti(tb), "--machine-readable", "--quiet"}, args...)
	cmd := exec.CommandContext(tb.Context(), "prlimit", args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		tb.Fatal(err)
	}
	if cmd.ProcessState.Sys().(syscall.WaitStatus).Signaled() {
		return 0, 0, false
	}
	for line := range strings.Lines(string(out)) {
		if text, ok := strings.CutPrefix(strings.TrimSpace(line), variable+"="); ok {
			if value, err = strconv.Atoi(text); err == nil {
				return value, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), true
			}
		}
	}
	tb.Fatalf("%s did not print %s: %v\n%s", program, variable, err, out)
	return 0, 0, false
}

// hcheck returns the number of hosts whose guests cannot all restart elsewhere.
func (p *plainCluster) hcheck(tb testing.TB) (fatal int, cpu time.Duration, finished bool) {
	return p.ganeti(tb, "hcheck", "HCHECK_INIT_CLUSTER_GN1_FAIL", "--no-simulation")
}

// crowdedCluster returns 3 to 6 hosts of 32 GiB, which are at least half full of guests of some sizes.
func crowdedCluster(rng *rand.Rand, sizes ...uint64) *plainCluster {
	p := &plainCluster{cores: 64, memoryMiB: 32 << 10, driver: "mock", hosts: make([][]guest, 3+rng.IntN(4))}
	for i := range p.hosts {
		for left := p.memoryMiB/2 + rng.Uint64N(p.memoryMiB/2); left >= slices.Min(sizes); {
			if size := sizes[rng.IntN(len(sizes))]; size <= left {
				p.hosts[i], left = append(p.hosts[i], guest{1, size}), left-size
			}
		}
	}
	return p
}

// Packing has an exact greedy solution if each size divides the larger ones, so the answers must be equal.
func TestCheckAgreesWithGaneti(t *testing.T) {
	suite.Full(t)
	verdicts := map[bool]int{}
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		p := crowdedCluster(rng, 1024, 2048, 4096, 8192)
		want, _, _ := p.hcheck(t)
		if _, got := failEach(t, p.view(t), 1); got != want {
			t.Errorf("seed %d: %d hosts cannot be lost, but hcheck counts %d: %v", seed, got, want, p.hosts)
		}
		verdicts[want == 0]++

		p = crowdedCluster(rng, 2048)
		args := []string{"--disk-template=rbd", "--standard-alloc=1024m,2048m,1", "--tiered-alloc=1024m,2048m,1", "--static-kvm-node-memory=0"}
		surviving, _, _ := p.ganeti(t, "hspace", "HTS_ALLOC_INSTANCES", args...)
		fits, _, _ := p.ganeti(t, "hspace", "HTS_ALLOC_INSTANCES", append(args, "--no-capacity-checks")...)
		if h, err := NewCheck(p.view(t), time.Now()).Headroom(t.Context(), p.job("new", guest{1, 2048})); err != nil || h.Fits != fits || h.Surviving != surviving {
			t.Errorf("seed %d: Headroom = %+v, %v, but hspace counts %d and %d", seed, h, err, fits, surviving)
		}
	}
	if t.Logf("%d clusters survive the loss of any host, and %d do not", verdicts[true], verdicts[false]); len(verdicts) < 2 {
		t.Error("all clusters have the same verdict")
	}
}

// BenchmarkAgainstHcheck doubles a cluster until hcheck reaches ganetiLimit, and compares on the largest one that it finishes.
func BenchmarkAgainstHcheck(b *testing.B) {
	for b.Loop() {
		largest, theirs := 0, time.Duration(0)
		for _, hosts := range []int{25, 50, 100, 200, 500, 1000} {
			fatal, cpu, finished := vmCluster(hosts).hcheck(b)
			if !finished {
				break
			}
			if largest, theirs = hosts, cpu; fatal > 0 {
				b.Fatalf("hcheck finds %d of %d hosts that cannot be lost", fatal, hosts)
			}
		}
		b.ReportMetric(float64(largest), "hosts")
		b.ReportMetric(theirs.Seconds(), "hcheck-cpu-s")
		b.ReportMetric(timeAllHosts(b, vmCluster(largest).view(b), 1).Seconds()/theirs.Seconds(), "x-hcheck")
	}
}
