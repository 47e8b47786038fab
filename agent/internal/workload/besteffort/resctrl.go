package besteffort

import (
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// resctrlGroup is the agent's group in a resctrl filesystem, which the operator mounts.
type resctrlGroup struct {
	dir     string
	written string // the group's schemata
}

// schemata returns the group's limits in the kernel's format, and their names. Both are empty if the
// host has no resctrl.
func (g *resctrlGroup) schemata(p policy) (text string, enforced []string) {
	root, _ := os.ReadFile(filepath.Join(filepath.Dir(g.dir), "schemata"))
	for line := range strings.Lines(string(root)) {
		kind, domains, _ := strings.Cut(strings.TrimSpace(line), ":")
		name, value := g.limit(kind, domains, p)
		if value == "" {
			continue
		}
		var parts []string
		for domain := range strings.SplitSeq(domains, ";") {
			id, _, _ := strings.Cut(domain, "=")
			parts = append(parts, strings.TrimSpace(id)+"="+value)
		}
		if text += kind + ":" + strings.Join(parts, ";") + "\n"; !slices.Contains(enforced, name) {
			enforced = append(enforced, name)
		}
	}
	slices.Sort(enforced)
	return text, enforced
}

// limit returns the name and value of the limit for a line of the root group's schemata, or "".
func (g *resctrlGroup) limit(kind, domains string, p policy) (name, value string) {
	switch kind {
	case "L3", "L3CODE", "L3DATA":
		ways := int64(bits.OnesCount64(g.info(kind, "cbm_mask", 16)))
		if ways == 0 {
			return "", ""
		}
		// The lowest ways are used, because devices write to the highest.
		n := min(max((ways*p.cache+99)/100, int64(g.info(kind, "min_cbm_bits", 10)), 1), ways)
		return "cache", strconv.FormatUint(1<<n-1, 16)
	case "MB":
		// On AMD, and with the mount option mba_MBps, values are absolute and the total is unknown.
		_, first, _ := strings.Cut(strings.Split(domains, ";")[0], "=")
		if n, err := strconv.Atoi(strings.TrimSpace(first)); err == nil && n <= 100 {
			return "memory bandwidth", strconv.FormatInt(max(p.bandwidth, int64(g.info(kind, "min_bandwidth", 10))), 10)
		}
	}
	return "", ""
}

// info returns a property of a resource, or 0.
func (g *resctrlGroup) info(kind, file string, base int) uint64 {
	b, _ := os.ReadFile(filepath.Join(filepath.Dir(g.dir), "info", kind, file))
	n, _ := strconv.ParseUint(strings.TrimSpace(string(b)), base, 64)
	return n
}

// ensure creates the group and sets its limits. It reports whether threads must be added again.
func (g *resctrlGroup) ensure(schemata string) (changed bool, err error) {
	if schemata == "" {
		return false, nil
	}
	if err := os.Mkdir(g.dir, 0o755); err == nil {
		g.written = ""
	} else if !errors.Is(err, fs.ErrExist) {
		return false, fmt.Errorf("creating a resctrl group: %w", err)
	}
	if g.written == schemata {
		return false, nil
	}
	if err := os.WriteFile(filepath.Join(g.dir, "schemata"), []byte(schemata), 0o600); err != nil {
		return false, fmt.Errorf("setting the resctrl limits %q: %w", schemata, err)
	}
	g.written = schemata
	return true, nil
}

// add moves a thread into the group. Kernels before 6.7 accept only one thread per write.
func (g *resctrlGroup) add(tid int) error {
	f, err := os.OpenFile(filepath.Join(g.dir, "tasks"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, tid)
	return errors.Join(err, f.Close())
}

func (g *resctrlGroup) remove() {
	g.written = ""
	_ = os.Remove(g.dir) // usually missing; the next step tries again
}
