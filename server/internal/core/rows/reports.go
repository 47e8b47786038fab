package rows

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ReportVersion is the newest report format.
const ReportVersion = 1

// Report records.
const (
	// recordPlain: a status (one byte), the allocation ID (16 bytes), and the time in ns since the
	// previous record (signed), or since 1970 for the first.
	recordPlain = 1
	// recordUpdate: an encoded AllocStatusUpdate (bytes).
	recordUpdate = 2
)

// MaxSeconds limits the times of plain updates so that they fit in 64 bits of nanoseconds.
// MaxStatus limits their statuses.
const (
	MaxSeconds = 1 << 33
	MaxStatus  = 128
)

// ReportWriter encodes agent reports.
type ReportWriter struct {
	buf  []byte
	last int64
	rows int
}

// Rows returns the number of updates added since the last call of Bytes.
func (w *ReportWriter) Rows() int { return w.rows }

// Size returns the encoded size of the updates added since the last call of Bytes.
func (w *ReportWriter) Size() int { return len(w.buf) }

// Add appends an update, as a full message if it has more than a status.
func (w *ReportWriter) Add(u *berthv1.AllocStatusUpdate) {
	id, ok := ParseID(u.GetAllocId())
	at := u.GetStatusTime()
	plain := ok && u.GetStatusReason() == "" && len(u.GetTasks()) == 0 && u.GetStatus() >= 0 && u.GetStatus() < MaxStatus &&
		u.GetHealth() == berthv1.Alloc_undecided && !u.GetHasServices() && at != nil && at.IsValid() && max(at.GetSeconds(), -at.GetSeconds()) < MaxSeconds
	if !plain {
		w.begin()
		b, _ := proto.Marshal(u) // cannot fail, because u was decoded from a valid message
		w.buf = appendBytes(append(w.buf, recordUpdate), b)
		return
	}
	w.AddPlain(id, u.GetStatus(), at.GetSeconds()*1e9+int64(at.GetNanos()))
}

// AddPlain appends a status-only update. The status must be below MaxStatus, and the time is in ns
// since 1970.
func (w *ReportWriter) AddPlain(id ID, status berthv1.Alloc_Status, at int64) {
	w.begin()
	w.buf = append(w.buf, recordPlain, byte(status))
	w.buf = append(w.buf, id[:]...)
	w.buf = binary.AppendVarint(w.buf, at-w.last)
	w.last = at
}

func (w *ReportWriter) begin() {
	if len(w.buf) == 0 {
		w.buf = append(w.buf, ReportVersion)
	}
	w.rows++
}

// Bytes returns the encoding and resets the writer, which reuses the memory.
func (w *ReportWriter) Bytes() []byte {
	b := slices.Clone(w.buf)
	*w = ReportWriter{buf: w.buf[:0]}
	return b
}

// Reports receives decoded reports.
type Reports interface {
	// Plain receives a status-only update. at is in ns since 1970.
	Plain(id ID, status berthv1.Alloc_Status, at int64)
	// Update receives any other update.
	Update(u *berthv1.AllocStatusUpdate)
}

// ReadReports delivers reports until the end of the input or the first error.
func ReadReports(data []byte, to Reports) error {
	r := decoder{b: data}
	r.version(ReportVersion)
	last := int64(0)
	for rows := 0; r.err == nil && len(r.b) > 0; rows++ {
		switch record := r.byte(); record {
		case recordPlain:
			status, id := r.byte(), r.id()
			at := last + r.int()
			if status >= MaxStatus || max(at, -at) > MaxSeconds*1e9 || at == -1<<63 {
				r.fail("status %d or time %d ns is out of range", status, at)
			}
			if r.err == nil {
				last = at
				to.Plain(id, berthv1.Alloc_Status(status), at)
			}
		case recordUpdate:
			u := &berthv1.AllocStatusUpdate{}
			if unmarshal(&r, u); r.err == nil {
				to.Update(u)
			}
		default:
			if r.err == nil {
				r.fail("unknown record type %d", record)
			}
		}
	}
	return r.err
}

// ToUpdates decodes reports into messages.
func ToUpdates(data []byte) ([]*berthv1.AllocStatusUpdate, error) {
	var l updateCollector
	err := ReadReports(data, &l)
	return l, err
}

type updateCollector []*berthv1.AllocStatusUpdate

func (l *updateCollector) Update(u *berthv1.AllocStatusUpdate) { *l = append(*l, u) }

func (l *updateCollector) Plain(id ID, status berthv1.Alloc_Status, at int64) {
	t := &timestamppb.Timestamp{Seconds: at / 1e9, Nanos: int32(at % 1e9)}
	if t.Nanos < 0 {
		t.Seconds, t.Nanos = t.Seconds-1, t.Nanos+1e9
	}
	*l = append(*l, &berthv1.AllocStatusUpdate{AllocId: id.String(), Status: status, StatusTime: t})
}
