package inventory

import (
	"archive/tar"
	"bufio"
	"compress/bzip2"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// testdata returns the directory of host snapshots: $BERTH_TESTDATA, or shared/data next to the
// repository. It skips the test if there is none.
func testdata(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("BERTH_TESTDATA"); dir != "" {
		return dir
	}
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if data := filepath.Join(dir, "shared", "data"); exists(data) {
			return data
		}
	}
	t.Skip("no captured machines: neither BERTH_TESTDATA nor shared/data is there")
	return ""
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// capture reads a host snapshot from its archive.
func capture(t *testing.T, archive string) *Reading {
	t.Helper()
	return readMemory(unpack(t, archive).machine(t))
}

func unpack(t *testing.T, archive string) *memory {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var r io.Reader
	if strings.HasSuffix(archive, ".bz2") {
		r = bzip2.NewReader(bufio.NewReader(f))
	} else if r, err = gzip.NewReader(bufio.NewReader(f)); err != nil {
		t.Fatal(err)
	}
	m := newMemory()
	for tr := tar.NewReader(r); ; {
		h, err := tr.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		switch h.Typeflag {
		case tar.TypeDir:
			m.add(h.Name, &entry{below: map[string]*entry{}})
		case tar.TypeSymlink:
			m.add(h.Name, &entry{link: h.Linkname})
		case tar.TypeLink:
			m.add(h.Name, m.find(h.Linkname, false))
		case tar.TypeReg:
			b, err := io.ReadAll(io.LimitReader(tr, 1<<20))
			if err != nil {
				t.Fatal(err)
			}
			m.add(h.Name, &entry{data: b})
		}
	}
	return m
}

func readMemory(m *memory) *Reading {
	r := &Reading{Attributes: map[string]string{}, Hardware: &berthv1.Hardware{}}
	new(Inventory).read(tree{m}, r)
	return r
}

// checkSound checks the invariants of a reading.
func checkSound(t *testing.T, r *Reading) {
	t.Helper()
	var seen topology.CPUSet
	for i, c := range r.Hardware.GetCells() {
		if i > 0 && c.GetId() <= r.Hardware.GetCells()[i-1].GetId() {
			t.Errorf("cell %d is out of order", c.GetId())
		}
		if len(c.GetDistances()) != len(r.Hardware.GetCells()) {
			t.Errorf("cell %d has %d distances", c.GetId(), len(c.GetDistances()))
		}
		if c.GetReservedMemoryMib() > c.GetMemoryMib() {
			t.Errorf("cell %d reserves more memory than it has", c.GetId())
		}
		for _, core := range c.GetCores() {
			set, err := topology.ParseCPUSet(core)
			if err != nil || set.Empty() || set.Overlaps(seen) {
				t.Errorf("cell %d: core %q: %v", c.GetId(), core, err)
			}
			seen.AddAll(set)
		}
	}
	if seen.Empty() {
		t.Error("no CPU was found")
	}
}

func cpuSetOf(cells []*berthv1.Cell) topology.CPUSet {
	var set topology.CPUSet
	for _, c := range cells {
		set.AddAll(cpusOf(c))
	}
	return set
}

func coreCount(cells []*berthv1.Cell) int {
	n := 0
	for _, c := range cells {
		n += len(c.GetCores())
	}
	return n
}

// TestLscpu compares the inventory with lscpu's output for lscpu's own snapshots.
func TestLscpu(t *testing.T) {
	dir := filepath.Join(testdata(t), "topo", "util-linux-lscpu")
	archives, err := filepath.Glob(filepath.Join(dir, "dumps", "*.tar.gz"))
	if err != nil || len(archives) == 0 {
		t.Skip("no captured machines in " + dir)
	}
	for _, archive := range archives {
		name := strings.TrimSuffix(filepath.Base(archive), ".tar.gz")
		t.Run(name, func(t *testing.T) {
			r := capture(t, archive)
			checkSound(t, r)
			b, err := os.ReadFile(filepath.Join(dir, "expected", "lscpu-"+name))
			if err != nil {
				t.Skip("the snapshot has no lscpu output")
			}
			compareLscpu(t, r, string(b))
		})
	}
}

// parseLscpu reads lscpu's lists, which may have strides: "0-62:2".
func parseLscpu(t *testing.T, list string) topology.CPUSet {
	t.Helper()
	var set topology.CPUSet
	for _, part := range strings.Split(list, ",") {
		span, stride, strided := strings.Cut(part, ":")
		s, err := topology.ParseCPUSet(span)
		step := 1
		if strided {
			step, _ = strconv.Atoi(stride)
		}
		if err != nil || step < 1 {
			t.Fatalf("lscpu's list %q: %v", list, err)
		}
		for cpu := range s.All() {
			if (cpu-s.First())%step == 0 {
				set.Add(cpu)
			}
		}
	}
	return set
}

var lscpuNode = regexp.MustCompile(`^NUMA node(\d+) CPU\(s\):\s*(\S*)`)

func compareLscpu(t *testing.T, r *Reading, output string) {
	t.Helper()
	cells := r.Hardware.GetCells()
	for line := range strings.Lines(output) {
		key, value, _ := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		switch key {
		case "On-line CPU(s) list":
			if got := cpuSetOf(cells); !got.Equal(parseLscpu(t, value)) {
				t.Errorf("CPUs %s, lscpu reports %s", got, value)
			}
		case "NUMA node(s)":
			if got := strconv.Itoa(len(cells)); got != value {
				t.Errorf("%s cells, lscpu reports %s", got, value)
			}
		}
		if m := lscpuNode.FindStringSubmatch(line); m != nil {
			for _, c := range cells {
				if got := cpusOf(c); strconv.Itoa(int(c.GetId())) == m[1] && !got.Equal(parseLscpu(t, m[2])) {
					t.Errorf("cell %s has %s, lscpu reports %s", m[1], got, m[2])
				}
			}
		}
	}
}
