package rows

import (
	"encoding/binary"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PlacementVersion is the newest format of placements. In format 1 ids were others, see IDs.
const PlacementVersion = 2

// Records of placements. After the version come the 16 bytes of the base of ids.
const (
	// recordCohort: namespace, job, group, evaluation (bytes each), version of the job.
	// Grants are counted anew from here.
	recordCohort = 1
	// recordNode: id (bytes). Nodes are counted through the whole entry.
	recordNode = 2
	// recordGrant: an encoded Assignment (bytes).
	recordGrant = 3
	// recordRun: instances that follow each other on one node with the same grant: the
	// node's number, the first index less the one that would follow the row before
	// (signed), the grant's number, how many.
	recordRun = 4
	// recordRow: as recordRun without the count, for one; then an encoded Alloc with what
	// else there is to say of it (bytes): its predecessor, its reschedules.
	recordRow = 5
)

// Cohort is what the rows that follow it have in common.
type Cohort struct {
	Namespace, Job, Group, EvalID string
	JobVersion                    uint64
}

// PlacementWriter encodes placements.
type PlacementWriter struct {
	draft
	ids    *IDs
	rows   int
	cohort Cohort
	begun  bool

	lastNode string
	nodeNum  uint64

	grants  map[string]uint64 // by encoding
	recent  [8]*berthv1.Assignment
	numbers [8]uint64
	scratch []byte

	next uint64 // index that would follow
	run  run    // not written yet
}

// draft is what grows while placements are written. The next writer uses its memory again.
type draft struct {
	buf   []byte
	nodes map[string]uint64
}

var drafts = sync.Pool{New: func() any { return &draft{nodes: map[string]uint64{}} }}

type run struct{ node, first, grant, count uint64 }

// NewPlacementWriter begins with a base of ids, which must be random.
func NewPlacementWriter(base ID) *PlacementWriter {
	w := &PlacementWriter{draft: *drafts.Get().(*draft), ids: NewIDs(base)}
	w.buf = append(append(w.buf[:0], PlacementVersion), base[:]...)
	return w
}

// Rows is how many rows were added.
func (w *PlacementWriter) Rows() int { return w.rows }

// Size is about how many bytes it takes by now; the next row adds little beside its
// grant, its node's id and its extra.
func (w *PlacementWriter) Size() int { return len(w.buf) + 5*binary.MaxVarintLen32 }

// Cohort says what the rows that follow have in common.
func (w *PlacementWriter) Cohort(c Cohort) {
	if w.begun && c == w.cohort {
		return
	}
	w.flush()
	w.cohort, w.begun, w.next = c, true, 0
	clear(w.grants)
	clear(w.recent[:])
	w.buf = append(w.buf, recordCohort)
	for _, s := range []string{c.Namespace, c.Job, c.Group, c.EvalID} {
		w.buf = appendBytes(w.buf, s)
	}
	w.buf = binary.AppendUvarint(w.buf, c.JobVersion)
}

// Add appends an allocation and gives its id. extra may be nil; of it, only what the
// row does not say is written.
func (w *PlacementWriter) Add(nodeID string, index uint32, grant *berthv1.Assignment, extra *berthv1.Alloc) ID {
	node, number := w.node(nodeID), w.grant(grant)
	id := w.ids.At(w.rows)
	w.rows++
	if extra != nil {
		w.flush()
		w.place(recordRow, node, uint64(index), number)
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

func (w *PlacementWriter) place(record byte, node, index, grant uint64) {
	w.buf = append(w.buf, record)
	w.buf = binary.AppendUvarint(w.buf, node)
	w.buf = binary.AppendVarint(w.buf, int64(index)-int64(w.next))
	w.buf = binary.AppendUvarint(w.buf, grant)
	w.next = index + 1
}

// flush writes the run.
func (w *PlacementWriter) flush() {
	if r := w.run; r.count > 0 {
		w.place(recordRun, r.node, r.first, r.grant)
		w.buf = binary.AppendUvarint(w.buf, r.count)
		w.next = r.first + r.count
		w.run = run{}
	}
}

func (w *PlacementWriter) node(id string) uint64 {
	if id == w.lastNode && len(w.nodes) > 0 {
		return w.nodeNum
	}
	number, known := w.nodes[id]
	if !known {
		w.flush()
		number = uint64(len(w.nodes))
		w.nodes[id] = number
		w.buf = appendBytes(append(w.buf, recordNode), id)
	}
	w.lastNode, w.nodeNum = id, number
	return number
}

// grant gives the number of a grant. Most are one of the last few.
func (w *PlacementWriter) grant(a *berthv1.Assignment) uint64 {
	for i, r := range w.recent {
		if r == a && a != nil {
			return w.numbers[i]
		}
	}
	w.scratch, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(w.scratch[:0], a) // it fails only on invalid UTF-8
	number, known := w.grants[string(w.scratch)]
	if !known {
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

// Bytes ends the writing and gives what was written.
func (w *PlacementWriter) Bytes() []byte {
	if w.flush(); w.nodes != nil {
		used := w.draft
		w.draft = draft{buf: slices.Clone(used.buf)}
		clear(used.nodes)
		drafts.Put(&used)
	}
	return w.buf
}
