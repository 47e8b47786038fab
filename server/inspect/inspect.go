// Package inspect gives simulations, benchmarks and the tests of whole clusters access to a server's state, which is
// otherwise internal. It is not part of the Go API that Berth promises.
package inspect

import (
	"io"
	"time"

	"google.golang.org/grpc/encoding"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/dispatch"
	"github.com/berthd/berth/server/internal/core/external"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/rows"
	"github.com/berthd/berth/server/internal/core/state"
)

// The types of the replicated state. Packages state and consensus describe them.
type (
	// Store holds the current state.
	Store = state.Store
	// View is the state at one revision.
	View = state.View
	// Tx writes to a Store.
	Tx = state.Tx
	// Change is one write to a table.
	Change = state.Change
	// Topic selects the changes that a watch reports.
	Topic = state.Topic
	// AllocID is an allocation's ID in binary form.
	AllocID = state.AllocID
	// AllocRow is a stored allocation.
	AllocRow = state.AllocRow
	// SnapshotInfo is the header of a snapshot file.
	SnapshotInfo = consensus.SnapshotInfo
)

// The tables and the kind of change that callers select.
const (
	TableAny    = state.TableAny
	TableJobs   = state.TableJobs
	TableAllocs = state.TableAllocs
	Created     = state.Created
)

// NewStore returns an empty state.
func NewStore() *Store { return state.New() }

// ReadSnapshot verifies a snapshot file, and writes the state in it to w.
func ReadSnapshot(r io.Reader, w io.Writer) (SnapshotInfo, error) {
	return consensus.ReadSnapshot(r, w)
}

// ReadState loads what ReadSnapshot writes.
func ReadState(r io.Reader) (*Store, error) { return state.Read(r) }

// Restore replaces the content of a store, as a server does when it installs a snapshot.
func Restore(store *Store, r io.ReadCloser) error { return fsm.New(store, func(error) {}).Restore(r) }

// Audit returns the violations of the state's invariants, such as a core that is granted twice.
func Audit(view *View) []error { return fsm.Audit(view) }

// DryRun returns what the scheduler would do with a job.
func DryRun(view *View, job *berthv1.Job, now time.Time) ([]*berthv1.GroupOutcome, error) {
	return plan.DryRun(view, job, now)
}

// NodeUsage returns the resources of a node that some allocations hold.
func NodeUsage(node *berthv1.Node, held []*berthv1.Alloc) *berthv1.NodeUsage {
	return external.Usage(node, held)
}

// ParseAllocID parses the text form of an allocation's ID.
func ParseAllocID[T string | []byte](text T) (AllocID, bool) { return rows.ParseID(text) }

// SessionCodec returns the gRPC codec of agent sessions, for simulated agents.
func SessionCodec() encoding.CodecV2 { return dispatch.Codec() }
