// Package storage handles shared storage: directories that several hosts mount, such as NFS,
// CephFS or GlusterFS. A storage has the same name on all hosts, and a marker file (MarkFile) that
// distinguishes it from an empty mount point.
//
// Each task has one directory per storage (drivers.Dirs.Home, or persist.Place if an earlier release created it), so
// that its replacement finds it on any host. The directory is used under a lease (package lease).
package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/problem"
)

// MarkFile is the marker at the root of a storage. An operator creates it once, from any host.
const MarkFile = "berth-storage.json"

// marker is the content of MarkFile.
type marker struct {
	Name string `json:"name"`
	// Lease is the term of leases on the storage; empty means lease.DefaultTerm.
	Lease string `json:"lease,omitempty"`
}

// Open verifies that a directory is the named storage, and returns its lease term.
func Open(dir, name string) (time.Duration, error) {
	unavailable := func(remedy, format string, args ...any) (time.Duration, error) {
		return 0, problem.New(problem.Unavailable, "storage."+name, format, args...).WithRemedy("%s", remedy)
	}
	path := filepath.Join(dir, MarkFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return unavailable(fmt.Sprintf(`mount it; if it is new, run this on one host: echo '{"name": %q}' > %s`, name, path),
			"%s does not exist: the storage is not mounted or not initialized", path)
	}
	if err != nil {
		return unavailable("check the mount", "%w", err)
	}
	m := &marker{}
	if err := json.Unmarshal(b, m); err != nil {
		return unavailable(fmt.Sprintf(`use the format {"name": %q, "lease": "1m"}`, name), "%s cannot be read: %w", path, err)
	}
	if m.Name != name {
		return unavailable("mount the correct storage, or use that name in the agent's configuration", "%s is the storage %q", dir, m.Name)
	}
	if m.Lease == "" {
		return lease.DefaultTerm, nil
	}
	term, err := time.ParseDuration(m.Lease)
	if err != nil || term < lease.MinTerm || term > lease.MaxTerm {
		return unavailable(fmt.Sprintf("use a duration from %s to %s", lease.MinTerm, lease.MaxTerm), "%s: invalid lease term %q", path, m.Lease)
	}
	return term, nil
}
