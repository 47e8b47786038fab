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

// A machine moves from QEMU to QEMU (docs/adr/0015): migrate_out.go is the side that has
// it, migrate_in.go the one that it comes to. Its disks are copied by NBD, then its memory
// while it runs; both connections are encrypted with a key made for this one move.

// origin is who a machine was on the host that it came from, in a file beside its disks:
// its guest is to see no other machine, also when it is booted again.
type origin struct {
	// ID is that of the task as which it was first started.
	ID string `json:"id"`
	// Disks are the sizes in bytes of those that were copied, and need no image any more.
	Disks map[string]int64 `json:"disks,omitempty"`
}

const originFile = persist.IdentityFile

// originOf gives who the task's machine is.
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

// description is what the host must know that a machine is to come to.
type description struct {
	Origin origin `json:"origin"`
	// Machine is what runs, with all that came and went since it was started.
	Machine *machine.Machine `json:"machine"`
	// Host is what of the host's CPUs the guest sees; "": nothing.
	Host  string `json:"host,omitempty"`
	Ready bool   `json:"ready,omitempty"`
	// Paused says that its CPUs are to stand still there too, Why for what reason.
	Paused bool   `json:"paused,omitempty"`
	Why    string `json:"why,omitempty"`
	// Task is the one that it moves from, which has the lease on disks that both hosts have.
	Task string `json:"task,omitempty"`
	// MissingFeatures are the features of the CPU model that the guest does not have. It is nil
	// if the source agent is too old to report them.
	MissingFeatures []string `json:"missing_features"`
}

// offer is how a QEMU is reached that waits for a machine.
type offer struct {
	Host string `json:"host"`
	// Memory and Disks are the ports for the two.
	Memory string `json:"memory"`
	Disks  string `json:"disks"`
	// Key is for TLS with a key that both sides share, in hex.
	Key string `json:"key"`
	// PostCopy says that the machine can go on there before all of its memory is.
	PostCopy bool `json:"post_copy,omitempty"`
	// Machine is the sum of the one that is awaited (sumOfMachine).
	Machine string `json:"machine"`
}

// sumOfMachine tells machines apart: one that was changed since it was described cannot go on
// as what was made for it.
func sumOfMachine(m *machine.Machine) string {
	b, err := json.Marshal(m)
	if err != nil {
		return err.Error() // none that was read is like that
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:8])
}

// moveID is the id of all that is made in QEMU for a move, or its beginning.
const moveID = "berth-move"

// channels is how many connections the memory is copied by.
const channels = 2

// travelling is a disk that is copied, or ("") the firmware's variables.
type travelling struct {
	name string
	// node is what its writes go through, image the node of its image.
	node, image string
}

// travellingOf are a task's disks that can be written to and that the other host does not have, and
// what else is like them.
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

// hostCPU names what a guest sees of the host's CPUs where its own are said to be like them.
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

// useKey makes the credentials of a move in QEMU, for its "server" or "client" end. The
// files lie where a QEMU that has become another user can read them, until endMove.
func useKey(ctx context.Context, mon *qmp.Monitor, t *drivers.Task, key, end string) error {
	dir := filepath.Join(place(t), moveID)
	err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o711))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "keys.psk"), []byte("berth:"+key+"\n"), 0o644)
	}
	if err != nil {
		return unavailable("writing the key of a move", err)
	}
	creds := map[string]any{"qom-type": "tls-creds-psk", "id": moveID, "dir": dir, "endpoint": end}
	if end == "client" {
		creds["username"] = "berth"
	}
	return mon.Run(ctx, "object-add", creds, nil)
}

// prepareMove sets what both sides of a migration must agree on.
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

// endMove sets back what prepareMove has set, for a machine may be suspended later, and removes
// the credentials. Done twice it is done once.
func endMove(ctx context.Context, mon *qmp.Monitor, t *drivers.Task) error {
	var set []map[string]any
	for _, c := range []string{"pause-before-switchover", "auto-converge", "late-block-activate", "return-path", "multifd", "postcopy-ram"} {
		set = append(set, map[string]any{"capability": c, "state": false})
	}
	err := mon.Run(ctx, "migrate-set-capabilities", map[string]any{"capabilities": set}, nil)
	err = errors.Join(err, mon.Run(ctx, "migrate-set-parameters", map[string]any{"tls-creds": ""}, nil))
	_ = mon.Run(ctx, "object-del", map[string]string{"id": moveID}, nil) // there may be none
	return errors.Join(err, os.RemoveAll(filepath.Join(place(t), moveID)))
}

// migration is as much of a migration's state as is looked at.
type migration struct {
	Status string `json:"status"`
	Reason string `json:"error-desc"`
	RAM    struct {
		Total     uint64 `json:"total"`
		Remaining uint64 `json:"remaining"`
		// Passes is how many times over it was copied.
		Passes int `json:"dirty-sync-count"`
		// After is how many bytes were sent after the devices were.
		After uint64 `json:"postcopy-bytes"`
	} `json:"ram"`
	// Downtime is in ms, when it is over.
	Downtime int64 `json:"downtime"`
	Sockets  []struct {
		Port string `json:"port"`
	} `json:"socket-address"`
}

func askMigration(ctx context.Context, mon *qmp.Monitor) (*migration, error) {
	m := &migration{}
	return m, mon.Run(ctx, "query-migrate", nil, m)
}

// over says that the migration has come to an end that is none: why.
func (m *migration) over() error {
	if !slices.Contains([]string{"failed", "cancelled", "cancelling", "postcopy-paused"}, m.Status) {
		return nil
	}
	if m.Reason == "" {
		m.Reason = "the connection between the two QEMUs broke"
	}
	return problem.New(problem.Unavailable, "", "copying the machine's memory failed: %s", m.Reason)
}

// until asks QEMU again and again, ever less often, until it is so.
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

// goOnFrom has the CPUs run if they stand still in one of these ways.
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
