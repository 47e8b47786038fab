package store

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The buckets, nested in one that is named after the format ("v1").
var (
	bucketMeta      = []byte("meta")
	bucketAllocs    = []byte("allocs")    // alloc id -> Alloc
	bucketJobs      = []byte("jobs")      // namespace 0 name 0 version -> Job
	bucketTasks     = []byte("tasks")     // alloc id / task -> Task
	bucketReports   = []byte("reports")   // alloc id -> unacknowledged AllocStatusUpdate
	bucketRemoved   = []byte("removed")   // alloc id: unassigned, awaiting cleanup
	bucketHealth    = []byte("health")    // alloc id -> AllocStatusUpdate: its health and checks
	bucketResources = []byte("resources") // kind / namespace / name -> Resource
)

// Phase is the stage of a task. It only advances, except that a restart returns it to Waiting.
type Phase string

// The phases, in order.
const (
	// Waiting: the task is not started. The driver may have begun to prepare it.
	Waiting Phase = "waiting"
	// Starting: the task is prepared, and Start may have been called.
	Starting Phase = "starting"
	// Running: the driver returned a handle.
	Running Phase = "running"
	// Exited: the task exited or never started, and the driver has yet to clean up.
	Exited Phase = "exited"
	// Dead: the task has terminated permanently and was cleaned up.
	Dead Phase = "dead"
)

// Task is the stored record of a task.
type Task struct {
	Phase  Phase           `json:"phase"`
	Handle *drivers.Handle `json:"handle,omitempty"`
	// Exit is the exit status, in phase Exited.
	Exit *drivers.Exit `json:"exit,omitempty"`
	// Restarts are the times of the restarts that count against the policy, oldest first.
	Restarts []time.Time `json:"restarts,omitempty"`
	// NotBefore is when a waiting task may start.
	NotBefore time.Time `json:"not_before,omitzero"`
	// Restart is the reason for a pending restart that bypasses the restart policy.
	Restart string `json:"restart,omitempty"`
	// Unhealthy is the reason for a pending stop that the restart policy treats as a failure.
	Unhealthy string `json:"unhealthy,omitempty"`
	// DiskExceeded qualifies Unhealthy: the task's writable layer is too large.
	DiskExceeded bool `json:"disk_exceeded,omitempty"`
	// Killed is the reason for a pending kill, which becomes the task's exit status.
	Killed string `json:"killed,omitempty"`
	// Limits is the formatted limits that the driver last applied, or "" if unknown.
	Limits string `json:"limits,omitempty"`
	// Config is the digest of the config that was prepared last, for a task that restarts in place.
	Config string `json:"config,omitempty"`
	// Proven is the latest Config with which an injected task has run for its min_healthy_time.
	Proven string `json:"proven,omitempty"`
	// Image is the image of the latest start, if the driver reported one.
	Image *Image `json:"image,omitempty"`
	// GroupStop and Stop are when the group and the task were ordered to stop, or zero. They
	// determine the remaining shutdown_delay.
	GroupStop time.Time `json:"group_stop,omitzero"`
	Stop      time.Time `json:"stop,omitzero"`
	// DrainUntil is when the wait for load balancers ends at the latest, or zero.
	DrainUntil time.Time `json:"drain_until,omitzero"`
	// GiveUp is the reason not to restart the task, regardless of its policy.
	GiveUp string `json:"give_up,omitempty"`
	// Interrupted is the reason for which the allocation was stopped before this main task had exited.
	Interrupted string `json:"interrupted,omitempty"`
	// HostShutdown is when a shutdown of the host began to stop the current run, or zero.
	HostShutdown time.Time `json:"host_shutdown,omitzero"`
	// Arrived is set once an incoming live migration has handed the task over.
	Arrived bool `json:"arrived,omitempty"`
	// Stopped is set if the current run is that of a stopped VM, prepared for StoppedVersion of the job.
	Stopped        bool   `json:"stopped,omitempty"`
	StoppedVersion uint64 `json:"stopped_version,omitempty"`
	// PowerSequence is the Power.sequence at which the current run was prepared.
	PowerSequence uint64 `json:"power_sequence,omitempty"`
	// GuestShutdown is one more than the Power.sequence at which the guest powered off, or 0.
	GuestShutdown uint64 `json:"guest_shutdown,omitempty"`
	// Setup holds the results of the allocation hooks, by hook name.
	Setup map[string]hook.Result `json:"setup,omitempty"`
	// State is the state that is reported to the servers.
	State *berthv1.TaskState `json:"-"`
	// Wire is State, encoded.
	Wire []byte `json:"state,omitempty"`
}

// Clone returns a copy that can be modified.
func (t *Task) Clone() *Task {
	c := *t
	c.Restarts = append([]time.Time(nil), t.Restarts...)
	c.Setup = maps.Clone(t.Setup)
	c.State = proto.CloneOf(t.State)
	return &c
}

func (t *Task) encode() ([]byte, error) {
	c := *t
	wire, err := proto.Marshal(t.State)
	if err != nil {
		return nil, fmt.Errorf("encoding a task's state: %w", err)
	}
	c.Wire = wire
	return json.Marshal(&c)
}

func decodeTask(b []byte) (*Task, error) {
	t := &Task{State: &berthv1.TaskState{}}
	if err := json.Unmarshal(b, t); err != nil {
		return nil, err
	}
	if err := proto.Unmarshal(t.Wire, t.State); err != nil {
		return nil, err
	}
	t.Wire = nil
	switch t.Phase {
	case Waiting, Starting, Running, Exited, Dead:
		return t, nil
	}
	return nil, fmt.Errorf("unknown phase %q", t.Phase)
}

var crcTable = crc32.MakeTable(crc32.Castagnoli)

// seal prefixes a value with a checksum of key and value.
func seal(key, value []byte) []byte {
	b := make([]byte, 4, 4+len(value))
	binary.BigEndian.PutUint32(b, crc32.Update(crc32.Checksum(key, crcTable), crcTable, value))
	return append(b, value...)
}

// unseal verifies the checksum and returns the value, which aliases sealed.
func unseal(key, sealed []byte) ([]byte, error) {
	if len(sealed) < 4 || binary.BigEndian.Uint32(sealed) != crc32.Update(crc32.Checksum(key, crcTable), crcTable, sealed[4:]) {
		return nil, corruptf("the record %q has a wrong checksum", key)
	}
	return sealed[4:], nil
}

func root(tx *bbolt.Tx) *bbolt.Bucket { return tx.Bucket(fmt.Appendf(nil, "v%d", format)) }

func bucket(tx *bbolt.Tx, name []byte) *bbolt.Bucket { return root(tx).Bucket(name) }

// prepare creates the buckets of a new file, or migrates an existing one and decodes its records.
func prepare(tx *bbolt.Tx, dataDir string) error {
	if root(tx) == nil {
		// A new file may replace a lost one, whose allocations the servers send again. So it gets no
		// migration number, and the next start migrates their directories.
		r, err := tx.CreateBucket(fmt.Appendf(nil, "v%d", format))
		if err != nil {
			return err
		}
		return createBuckets(r, bucketMeta, bucketAllocs, bucketJobs, bucketTasks, bucketReports, bucketRemoved, bucketHealth, bucketResources)
	}
	if err := migrate(tx, dataDir); err != nil {
		return err
	}
	if _, err := load(tx); err != nil {
		return err
	}
	_, err := loadResources(tx)
	return err
}

func createBuckets(parent *bbolt.Bucket, names ...[]byte) error {
	for _, name := range names {
		if _, err := parent.CreateBucketIfNotExists(name); err != nil {
			return err
		}
	}
	return nil
}

func put(tx *bbolt.Tx, name, key, value []byte) error {
	return bucket(tx, name).Put(key, seal(key, value))
}

func putProto(tx *bbolt.Tx, name, key []byte, m proto.Message) error {
	b, err := proto.Marshal(m)
	if err != nil {
		return fmt.Errorf("encoding %s: %w", key, err)
	}
	return put(tx, name, key, b)
}

// each calls fn with the unsealed value of every record in a bucket whose key has the prefix.
func each(tx *bbolt.Tx, name, prefix []byte, fn func(key, value []byte) error) error {
	b := bucket(tx, name)
	if b == nil {
		return corruptf("the bucket %q is missing", name)
	}
	c := b.Cursor()
	for k, v := c.Seek(prefix); k != nil && bytes.HasPrefix(k, prefix); k, v = c.Next() {
		value, err := unseal(k, v)
		if err != nil {
			return err
		}
		if err := fn(k, value); err != nil {
			return err
		}
	}
	return nil
}

// checkAll verifies every record of an existing file, and then runs bbolt's page check. The order
// matters: bbolt checks in its own goroutine, where a panic cannot be recovered, and a file that
// reads cleanly does not panic there.
func checkAll(db *bbolt.DB) error {
	return db.View(func(tx *bbolt.Tx) error {
		if err := checkRecords(tx, db.Path()); err != nil {
			return err
		}
		var first error
		for err := range tx.Check() { // drain the channel, or its goroutine leaks
			if first == nil {
				first = corruptf("the pages are inconsistent: %v", err)
			}
		}
		return first
	})
}

func checkRecords(tx *bbolt.Tx, path string) error {
	err := tx.ForEach(func(name []byte, _ *bbolt.Bucket) error {
		var v int
		if _, err := fmt.Sscanf(string(name), "v%d", &v); err != nil {
			return corruptf("unknown bucket %q", name)
		}
		if v > format {
			return problem.New(problem.Unsupported, path, "the agent's store was written by a newer version of berth (format %d)", v).
				WithRemedy("run that version or a newer one")
		}
		return nil
	})
	if err != nil || root(tx) == nil {
		return err
	}
	return root(tx).ForEachBucket(func(name []byte) error {
		return each(tx, name, nil, func(_, _ []byte) error { return nil })
	})
}

// Image describes the image that a task has run. It is immutable.
type Image struct {
	// Config is Task.Config at that start.
	Config string               `json:"config"`
	Digest string               `json:"digest"`
	Check  *drivers.HealthCheck `json:"check,omitempty"`
}
