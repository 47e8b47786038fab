package inventory

import (
	"encoding/xml"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// knownDifferences explains each "snapshot aspect" in which the inventory differs from hwloc.
var knownDifferences = map[string]string{
	"16amd64-4n4c-cgroup-distance-merge sockets":                 "hwloc also counts sockets that have no CPU in the cpuset",
	"16amd64-8n2c-cpusets sockets":                               "hwloc also counts sockets that have no CPU in the cpuset",
	"8em64t-2s2ca2c-buggynuma memory":                            "all eight nodes list every CPU; hwloc keeps only the first node's memory",
	"linux-amd64-61797caf7c0b6bca1725ad7975ed4773.tar.gz memory": "the node has no meminfo; hwloc does not fall back to /proc/meminfo",
	"64amd64-4p2n4ca2co cores":                                   "the kernel reports the halves of a Bulldozer module as threads of one core",
	"64amd64-4s2n4ca2co cores":                                   "the kernel reports the halves of a Bulldozer module as threads of one core",
	"fakeheterocpunuma memory":                                   "nodes overlap, which hwloc accepts only with a debug variable",
	"fakeheteronuma memory":                                      "nodes overlap, which hwloc accepts only with a debug variable",
}

// hwlocView is the part of a topology that is compared.
type hwlocView struct {
	cpus           topology.CPUSet
	cores, sockets int
	memoryMiB      map[int]uint64
	// local holds each NUMA node's CPUs; pci holds "class [vendor:device]". Only XML has them.
	local map[int]topology.CPUSet
	pci   map[string]string
}

func (v *hwlocView) add(kind string, index int, bytes uint64) {
	switch kind {
	case "PU":
		v.cpus.Add(index)
	case "Core":
		v.cores++
	case "Package", "Socket":
		v.sockets++
	case "NUMANode":
		if bytes > 0 {
			v.memoryMiB[index] = bytes >> 20
		}
	}
}

type hwlocObject struct {
	Type     string        `xml:"type,attr"`
	Index    int           `xml:"os_index,attr"`
	Memory   uint64        `xml:"local_memory,attr"`
	CPUs     string        `xml:"cpuset,attr"`
	Address  string        `xml:"pci_busid,attr"`
	PCIType  string        `xml:"pci_type,attr"`
	Children []hwlocObject `xml:"object"`
}

func (v *hwlocView) walk(o hwlocObject) {
	v.add(o.Type, o.Index, o.Memory)
	if o.Type == "NUMANode" {
		v.local[o.Index], _ = parseMask(strings.NewReplacer("0x", "", ",", ",0").Replace(o.CPUs))
	}
	if o.Address != "" {
		v.pci[o.Address] = o.PCIType[:16]
	}
	for _, child := range o.Children {
		v.walk(child)
	}
}

var consoleObject = regexp.MustCompile(`(?m)^ *(\w+)(?:\(\w+\))? L#\d+(?: \(P#(\d+)(?: local=(\d+)([KMG]))?)?`)

// parseHwloc reads lstopo's XML or console format. It also returns how far the latter rounds memory.
func parseHwloc(t *testing.T, output []byte) (v *hwlocView, roundingMiB uint64) {
	v = &hwlocView{memoryMiB: map[int]uint64{}, local: map[int]topology.CPUSet{}, pci: map[string]string{}}
	if output[0] == '<' {
		var top hwlocObject
		if err := xml.Unmarshal(output, &top); err != nil {
			t.Fatal(err)
		}
		v.walk(top)
		return v, 0
	}
	objects, _, _ := strings.Cut(string(output), "depth 0:")
	for _, m := range consoleObject.FindAllStringSubmatch(objects, -1) {
		index, _ := strconv.Atoi(m[2])
		size, _ := strconv.ParseUint(m[3], 10, 64)
		unit := map[string]uint64{"K": 1 << 10, "M": 1 << 20, "G": 1 << 30}[m[4]]
		roundingMiB = max(roundingMiB, (unit>>20+1)/2)
		v.add(m[1], index, size*unit)
	}
	return v, roundingMiB
}

func compareHwloc(t *testing.T, name string, hw *berthv1.Hardware, output []byte) {
	want, rounding := parseHwloc(t, output)
	check := func(aspect string, got, want any) {
		diff := cmp.Diff(want, got, cmp.Comparer(func(a, b uint64) bool { return max(a, b)-min(a, b) <= rounding }))
		if reason := knownDifferences[name+" "+aspect]; (diff == "") != (reason == "") {
			t.Errorf("%s: known difference %q, actual difference (-hwloc +berth):\n%s", aspect, reason, diff)
		}
	}
	check("cpus", cpuSetOf(hw.GetCells()).String(), want.cpus.String())
	if want.cores > 0 {
		check("cores", coreCount(hw.GetCells()), want.cores)
	}
	if want.sockets > 0 {
		check("sockets", int(hw.GetSockets()), want.sockets)
	}
	memory, pci := map[int]uint64{}, map[string]string{}
	for _, c := range hw.GetCells() {
		if c.GetMemoryMib() > 0 {
			memory[int(c.GetId())] = c.GetMemoryMib()
		}
		if local, ok := want.local[int(c.GetId())]; ok && len(hw.GetCells()) > 1 && len(c.GetCores()) > 0 {
			check("locality", cpusOf(c).String(), local.String())
		}
	}
	check("memory", memory, want.memoryMiB)
	for _, f := range hw.GetPci() {
		if want.pci[f.GetAddress()] != "" { // lstopo may filter functions
			pci[f.GetAddress()] = fmt.Sprintf("%s [%s:%s]", f.GetClass(), f.GetVendorId(), f.GetDeviceId())
		}
	}
	check("pci", pci, want.pci)
}

func snapshots(t testing.TB, patterns ...string) (archives []string) {
	for _, pattern := range patterns {
		found, _ := filepath.Glob(filepath.Join(testdata(t), "topo", pattern))
		archives = append(archives, found...)
	}
	if len(archives) == 0 {
		t.Skipf("no sysfs snapshots match %q", patterns)
	}
	return archives
}

// TestHwloc compares the inventory with the expected output of hwloc's own snapshots.
func TestHwloc(t *testing.T) {
	for _, archive := range snapshots(t, "hwloc/*linux*/*.tar.bz2") {
		base := strings.TrimSuffix(archive, ".tar.bz2")
		t.Run(filepath.Base(base), func(t *testing.T) {
			r := capture(t, archive)
			checkSound(t, r)
			for _, suffix := range []string{".xml", ".console", ".output"} {
				if output, err := os.ReadFile(base + suffix); err == nil {
					compareHwloc(t, filepath.Base(base), r.Hardware, output)
					return
				}
			}
			t.Fatal("the snapshot has no expected output")
		})
	}
}

// This snapshot has a cpuset and no sysfs.
func TestHwlocAllowed(t *testing.T) {
	got := readCpuset(tree{unpack(t, snapshots(t, "hwloc/allowed/test1.fsroot.tar.bz2")[0]).machine(t)})
	if got.cpus.String() != "1-6,10,12-14" || got.mems.String() != "1-2" {
		t.Errorf("CPUs %s, nodes %s", got.cpus, got.mems)
	}
}

// extract unpacks an archive and returns the roots of the hosts in it.
func extract(t testing.TB, archive string) (roots []string) {
	dir := t.TempDir()
	if out, err := exec.Command("tar", "-xf", archive, "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	for _, depth := range []string{"", "*", "*/*"} {
		found, _ := filepath.Glob(filepath.Join(dir, depth, cpuDir))
		for _, f := range found {
			roots = append(roots, strings.TrimSuffix(f, "/"+cpuDir))
		}
	}
	return roots
}

func lstopo(t testing.TB, root string) []byte {
	if _, err := exec.LookPath("lstopo-no-graphics"); err != nil {
		t.Skip("lstopo-no-graphics is not installed (Debian package hwloc)")
	}
	cmd := exec.Command("lstopo-no-graphics", "--whole-io", "--of", "xml", "-")
	cmd.Env = []string{"HWLOC_FSROOT=" + root, "HWLOC_COMPONENTS=linux,stop", "HWLOC_PLUGINS_PATH=/nonexistent"}
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestLstopo runs lstopo on the snapshots that come without an expected output. It omits
// nri-plugins/topology-test-data, a fragment without CPUs or a PCI bus directory.
func TestLstopo(t *testing.T) {
	suite.Full(t)
	for _, archive := range snapshots(t, "ghw/*.gz", "cluster-node-tuning-operator/*.tgz", "cri-resource-manager/*.bz2", "nri-plugins/*sysfs*") {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			roots := extract(t, archive)
			if len(roots) == 0 {
				t.Fatal("the archive has no CPU topology")
			}
			for _, root := range roots {
				r := New(root, "").Read(t.Context())
				checkSound(t, r)
				compareHwloc(t, filepath.Base(archive), r.Hardware, lstopo(t, root))
			}
		})
	}
}

// BenchmarkAgainstLstopo reports the time of a first Read relative to a run of lstopo.
func BenchmarkAgainstLstopo(b *testing.B) {
	roots := map[string]string{"host": "/"}
	if os.Getenv("BERTH_TESTDATA") != "" {
		for _, archive := range snapshots(b, "hwloc/linux/128arm*.bz2", "hwloc/linux/32em64t*.bz2", "cluster-node-tuning-operator/*worker1*") {
			roots[filepath.Base(archive)] = extract(b, archive)[0]
		}
	}
	for name, root := range roots {
		b.Run(name, func(b *testing.B) {
			var ours, theirs time.Duration
			for b.Loop() {
				start := time.Now()
				New(root, "").Read(b.Context())
				middle := time.Now()
				lstopo(b, root)
				ours, theirs = ours+middle.Sub(start), theirs+time.Since(middle)
			}
			b.ReportMetric(float64(ours)/float64(theirs), "x-lstopo")
		})
	}
}
