package qemu

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/persist"
	"github.com/berthd/berth/problem"
)

// Live migration (docs/adr/0015). migrate_out.go is the source side and migrate_in.go the
// destination side. Both maintain the task's record; package migration drives QEMU.

// identity is stored next to a VM's disks, so that the guest sees the same hardware on every host
// and after every boot.
type origin struct {
	// ID is the task ID of the VM's first start.
	ID string `json:"id"`
	// Disks holds the sizes in bytes of the migrated disks, which no longer need their images.
	Disks map[string]int64 `json:"disks,omitempty"`
}

const originFile = persist.IdentityFile

// identityOf returns the identity of the task's VM.
func originOf(t *drivers.Task) (*origin, error) {
	o := &origin{}
	if _, err := stateDir(place(t)).read(originFile, o); err != nil {
		return nil, err
	}
	if o.ID == "" && sharedOf(t) != "" {
		first := &origin{}
		if _, err := stateDir(home(t)).read(originFile, first); err != nil {
			return nil, err
		}
		o.ID = first.ID
	}
	if o.ID == "" {
		o.ID = t.ID
	}
	return o, nil
}

// description is the data that the destination needs to receive a VM.
type description struct {
	Origin origin `json:"origin"`
	// Machine is the VM's current hardware, including hotplug changes.
	Machine *machine.Machine `json:"machine"`
	// Host is the fingerprint of the host CPU features that the guest sees; empty if it sees none.
	Host  string `json:"host,omitempty"`
	Ready bool   `json:"ready,omitempty"`
	// Paused keeps the VM paused on the destination. Why is the reason.
	Paused bool   `json:"paused,omitempty"`
	Why    string `json:"why,omitempty"`
	// Task is the source task, which holds the lease on shared disks.
	Task string `json:"task,omitempty"`
	// MissingFeatures are the features of the CPU model that the guest does not have. It is nil
	// if the source agent is too old to report them.
	MissingFeatures []string `json:"missing_features"`
}

// Offer tells the source how to connect to the destination's QEMU.
type offer struct {
	Host string `json:"host"`
	// Memory and Disks are the ports of the memory stream and the NBD server.
	Memory string `json:"memory"`
	Disks  string `json:"disks"`
	// Key is the TLS pre-shared key, in hex.
	Key string `json:"key"`
	// PostCopy allows the VM to resume on the destination before all memory has arrived.
	PostCopy bool `json:"post_copy,omitempty"`
	// Machine is the Fingerprint of the expected VM.
	Machine string `json:"machine"`
}

// Fingerprint identifies a VM's hardware. A VM that has changed since it was described no longer
// matches the QEMU that was started for it.
func sumOfMachine(m *machine.Machine) string {
	b, err := json.Marshal(m)
	if err != nil {
		return err.Error() // unreachable for a decoded value
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:8])
}

// objectID is the ID, or the ID prefix, of every QEMU object that a migration creates.
const moveID = "berth-move"

// channels is the number of multifd connections.
const channels = 2

// Disk is a disk to copy. An empty Name stands for the UEFI variable store.
type travelling struct {
	name string
	// Node is the block node that receives the guest's writes. Image is the image's node.
	node, image string
}

// migratedDisks returns the writable disks and UEFI variables that are not on shared storage.
func travellingOf(t *drivers.Task) ([]travelling, error) {
	c, err := decode(t)
	if err != nil {
		return nil, err
	}
	disks, err := disksOf(c)
	if err != nil {
		return nil, err
	}
	var all []travelling
	for _, d := range disks {
		if !d.GetReadOnly() && c.StorageOf(d) == "" {
			id := machine.DiskID(d.GetName())
			all = append(all, travelling{d.GetName(), machine.NodeOf(id), id})
		}
	}
	p := &prepared{}
	if _, err := stateDir(t.Dirs.State).read(preparedFile, p); err != nil {
		return nil, err
	}
	if p.Firmware.Vars != "" && sharedOf(t) == "" {
		all = append(all, travelling{"", machine.FirmwareVars, machine.FirmwareVars})
	}
	return all, nil
}

// HostCPU returns a fingerprint of the host's CPU features if the VM passes them through, and ""
// otherwise.
func hostCPU(m *machine.Machine) string {
	i := slices.Index(m.Args, "-cpu")
	if m.Accel != "kvm" || i < 0 || !strings.HasPrefix(m.Args[i+1], "host") {
		return ""
	}
	b, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(b)) {
		if strings.HasPrefix(line, "flags") || strings.HasPrefix(line, "Features") {
			sum := sha256.Sum256([]byte(line))
			return hex.EncodeToString(sum[:8])
		}
	}
	return "unknown"
}

// addKey creates the TLS credentials for the "server" or "client" end. The key file is stored
// under vmDir, where QEMU can read it after dropping privileges, until Reset.
func useKey(ctx context.Context, mon *qmp.Monitor, t *drivers.Task, key, end string) error {
	dir := filepath.Join(place(t), moveID)
	err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o711))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "keys.psk"), []byte("berth:"+key+"\n"), 0o644)
	}
	if err != nil {
		return unavailable("writing the migration key", err)
	}
	creds := map[string]any{"qom-type": "tls-creds-psk", "id": moveID, "dir": dir, "endpoint": end}
	if end == "client" {
		creds["username"] = "berth"
	}
	return mon.Run(ctx, "object-add", creds, nil)
}

// configure sets the capabilities and parameters that both sides must agree on.
func prepareMove(ctx context.Context, mon *qmp.Monitor, parameters map[string]any, capabilities ...string) error {
	var set []map[string]any
	for _, c := range capabilities {
		set = append(set, map[string]any{"capability": c, "state": true})
	}
	if err := mon.Run(ctx, "migrate-set-capabilities", map[string]any{"capabilities": set}, nil); err != nil {
		return err
	}
	parameters["tls-creds"], parameters["multifd-channels"] = moveID, channels
	return mon.Run(ctx, "migrate-set-parameters", parameters, nil)
}

// Reset restores QEMU's migration settings, which a later suspend also uses, and removes the
// credentials. It is idempotent.
func endMove(ctx context.Context, mon *qmp.Monitor, t *drivers.Task) error {
	var set []map[string]any
	for _, c := range []string{"pause-before-switchover", "auto-converge", "late-block-activate", "return-path", "multifd", "postcopy-ram"} {
		set = append(set, map[string]any{"capability": c, "state": false})
	}
	err := mon.Run(ctx, "migrate-set-capabilities", map[string]any{"capabilities": set}, nil)
	err = errors.Join(err, mon.Run(ctx, "migrate-set-parameters", map[string]any{"tls-creds": ""}, nil))
	_ = mon.Run(ctx, "object-del", map[string]string{"id": moveID}, nil) // the object may not exist
	return errors.Join(err, os.RemoveAll(filepath.Join(place(t), moveID)))
}

// Status is the relevant part of the query-migrate response.
type migration struct {
	Status string `json:"status"`
	Reason string `json:"error-desc"`
	RAM    struct {
		Total     uint64 `json:"total"`
		Remaining uint64 `json:"remaining"`
		// Passes counts the iterations over the memory.
		Passes int `json:"dirty-sync-count"`
		// After is the number of bytes sent during post-copy.
		After uint64 `json:"postcopy-bytes"`
	} `json:"ram"`
	// Downtime is in milliseconds, and is set on completion.
	Downtime int64 `json:"downtime"`
	Sockets  []struct {
		Port string `json:"port"`
	} `json:"socket-address"`
}

func askMigration(ctx context.Context, mon *qmp.Monitor) (*migration, error) {
	m := &migration{}
	return m, mon.Run(ctx, "query-migrate", nil, m)
}

// failure returns the error of a failed or cancelled migration, and nil otherwise.
func (m *migration) over() error {
	if !slices.Contains([]string{"failed", "cancelled", "cancelling", "postcopy-paused"}, m.Status) {
		return nil
	}
	if m.Reason == "" {
		m.Reason = "the connection between the two QEMU processes was lost"
	}
	return problem.New(problem.Unavailable, "", "copying the VM's memory failed: %s", m.Reason)
}

// Until polls cond until it returns true or an error. The interval doubles from 1 ms to maxWait.
func until(ctx context.Context, most time.Duration, so func() (bool, error)) error {
	for wait := time.Millisecond; ; wait = min(2*wait, most) {
		if yes, err := so(); yes || err != nil {
			return err
		}
		if pause(ctx, wait); ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// continueFrom resumes the vCPUs if QEMU is in one of the given run states.
func goOnFrom(ctx context.Context, mon *qmp.Monitor, states ...string) error {
	status, err := mon.Status(ctx)
	if err != nil || !slices.Contains(states, status) {
		return err
	}
	return mon.Continue(ctx)
}

func (o *offer) server(port string) map[string]any {
	return map[string]any{"type": "inet", "host": o.Host, "port": port}
}

func readJSON(b []byte, what string, v any) error {
	if err := json.Unmarshal(b, v); err != nil {
		return problem.New(problem.Invalid, what, "%w", err).WithRemedy("both nodes need the same version of the driver")
	}
	return nil
}

func portOf(n int) string { return strconv.Itoa(n) }
