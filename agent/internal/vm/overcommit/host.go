package overcommit

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// host is the kernel's view of the memory.
type host struct {
	total, available int64
	// cells is the available memory by NUMA cell. It is empty on a host with one cell.
	cells map[uint32]int64
	// stall is the percentage of the last 10 s in which some task waited for memory.
	stall float64
}

// readHost reads procfs and sysfs below root.
func readHost(root string, cells []*berthv1.Cell) (host, error) {
	all, err := readMeminfo(filepath.Join(root, "proc/meminfo"))
	available, known := all["MemAvailable"]
	if err != nil || !known {
		return host{}, errors.Join(err, errors.New("the kernel does not report its available memory"))
	}
	h := host{total: all["MemTotal"], available: available, cells: map[uint32]int64{}}
	for _, c := range cells {
		if len(cells) == 1 || c.GetMemoryMib() == 0 {
			continue
		}
		if m, err := readMeminfo(filepath.Join(root, fmt.Sprintf("sys/devices/system/node/node%d/meminfo", c.GetId()))); err == nil {
			h.cells[c.GetId()] = m["MemFree"] + m["Active(file)"] + m["Inactive(file)"] + m["SReclaimable"]
		}
	}
	if pressure, err := os.ReadFile(filepath.Join(root, "proc/pressure/memory")); err == nil { // PSI is optional
		_, _ = fmt.Sscanf(string(pressure), "some avg10=%f", &h.stall)
	}
	return h, nil
}

// readMeminfo returns the sizes in the meminfo of a host or a cell, whose lines end with "NAME: NUMBER kB".
func readMeminfo(path string) (map[string]int64, error) {
	text, err := os.ReadFile(path)
	sizes := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if i := slices.Index(fields, "kB"); i >= 2 {
			if kib, err := strconv.ParseInt(fields[i-1], 10, 64); err == nil {
				sizes[strings.TrimSuffix(fields[i-2], ":")] = kib >> 10
			}
		}
	}
	return sizes, err
}
