package rows

import (
	"encoding/binary"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PlacementVersion is the newest placement format. Format 1 derives IDs differently; see IDs.
const PlacementVersion = 2

// Placement records. They follow the version and the 16-byte ID base.
const (
	// recordCohort: namespace, job, group and evaluation (bytes each), then the job version. It
	// restarts the numbering of grants.
	recordCohort = 1
	// recordNode: ID (bytes). Nodes are numbered across the whole entry.
	recordNode = 2
	// recordGrant: an encoded Assignment (bytes).
	recordGrant = 3
	// recordRun: consecutive instances with the same node and grant. It has the node's number, the
	// first index relative to the one after the previous row (signed), the grant's number and the
	// count.
	recordRun = 4
	// recordRow: one instance, as recordRun without the count, followed by an encoded Alloc
	// (bytes) with its other fields, such as its predecessor and reschedules.
	recordRow = 5
)

// Cohort holds the fields that the following rows share.
type Cohort struct {
	Namespace, Job, Group, EvalID string
	JobVersion                    uint64
}

// PlacementWriter encodes placements.
type PlacementWriter struct {
	writerBuffer
	ids       *IDs
	rows      int
	cohort    Cohort
	hasCohort bool

	lastNode string
	nodeNum  uint64

	grants  map[string]uint64 // by encoding
	recent  [8]*berthv1.Assignment
	numbers [8]uint64
	scratch []byte

	next uint64 // index after the last row
	run  run    // pending run
}

// writerBuffer is the writer's buffer. The next writer reuses it.
type writerBuffer struct {
	buf   []byte
	nodes map[string]uint64
}

var bufferPool = sync.Pool{New: func() any { return &writerBuffer{nodes: map[string]uint64{}} }}

type run struct{ node, first, grant, count uint64 }

// NewPlacementWriter returns a writer. The ID base must be random.
func NewPlacementWriter(base ID) *PlacementWriter {
	w := &PlacementWriter{writerBuffer: *bufferPool.Get().(*writerBuffer), ids: NewIDs(base)}
	w.buf = append(append(w.buf[:0], PlacementVersion), base[:]...)
	return w
}

// Rows returns the number of rows added.
func (w *PlacementWriter) Rows() int { return w.rows }

// Size returns the approximate encoded size. The next row adds little more than its grant, node ID
// and extra fields.
func (w *PlacementWriter) Size() int { return len(w.buf) + 5*binary.MaxVarintLen32 }

// Cohort sets the fields that the following rows share.
func (w *PlacementWriter) Cohort(c Cohort) {
	if w.hasCohort && c == w.cohort {
		return
	}
	w.flush()
	w.cohort, w.hasCohort, w.next = c, true, 0
	clear(w.grants)
	clear(w.recent[:])
	w.buf = append(w.buf, recordCohort)
	for _, s := range []string{c.Namespace, c.Job, c.Group, c.EvalID} {
		w.buf = appendBytes(w.buf, s)
	}
	w.buf = binary.AppendUvarint(w.buf, c.JobVersion)
}

// Add appends an allocation and returns its ID. extra holds the allocation's fields that a row
// does not have, and may be nil.
func (w *PlacementWriter) Add(nodeID string, index uint32, grant *berthv1.Assignment, extra *berthv1.Alloc) ID {
	node, number := w.node(nodeID), w.grant(grant)
	id := w.ids.At(w.rows)
	w.rows++
	if extra != nil {
		w.flush()
		w.appendRecord(recordRow, node, uint64(index), number)
		w.scratch, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(w.scratch[:0], extra) // it fails only on invalid UTF-8
		w.buf = appendBytes(w.buf, w.scratch)
		return id
	}
	if r := &w.run; r.count > 0 && r.node == node && r.grant == number && r.first+r.count == uint64(index) {
		r.count++
		return id
	}
	w.flush()
	w.run = run{node: node, first: uint64(index), grant: number, count: 1}
	return id
}

func (w *PlacementWriter) appendRecord(record byte, node, index, grant uint64) {
	w.buf = append(w.buf, record)
	w.buf = binary.AppendUvarint(w.buf, node)
	w.buf = binary.AppendVarint(w.buf, int64(index)-int64(w.next))
	w.buf = binary.AppendUvarint(w.buf, grant)
	w.next = index + 1
}

// flush writes the pending run.
func (w *PlacementWriter) flush() {
	if r := w.run; r.count > 0 {
		w.appendRecord(recordRun, r.node, r.first, r.grant)
		w.buf = binary.AppendUvarint(w.buf, r.count)
		w.next = r.first + r.count
		w.run = run{}
	}
}

func (w *PlacementWriter) node(id string) uint64 {
	if id == w.lastNode && len(w.nodes) > 0 {
		return w.nodeNum
	}
	number, ok := w.nodes[id]
	if !ok {
		w.flush()
		number = uint64(len(w.nodes))
		w.nodes[id] = number
		w.buf = appendBytes(append(w.buf, recordNode), id)
	}
	w.lastNode, w.nodeNum = id, number
	return number
}

// grant returns a grant's number. Most grants match one of the last few.
func (w *PlacementWriter) grant(a *berthv1.Assignment) uint64 {
	for i, r := range w.recent {
		if r == a && a != nil {
			return w.numbers[i]
		}
	}
	w.scratch, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(w.scratch[:0], a) // it fails only on invalid UTF-8
	number, ok := w.grants[string(w.scratch)]
	if !ok {
		w.flush()
		number = uint64(len(w.grants))
		if w.grants == nil {
			w.grants = map[string]uint64{}
		}
		w.grants[string(w.scratch)] = number
		w.buf = appendBytes(append(w.buf, recordGrant), w.scratch)
	}
	slot := number % uint64(len(w.recent))
	w.recent[slot], w.numbers[slot] = a, number
	return number
}

// Bytes finishes writing and returns the encoding.
func (w *PlacementWriter) Bytes() []byte {
	if w.flush(); w.nodes != nil {
		used := w.writerBuffer
		w.writerBuffer = writerBuffer{buf: slices.Clone(used.buf)}
		clear(used.nodes)
		bufferPool.Put(&used)
	}
	return w.buf
}
