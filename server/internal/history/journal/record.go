package journal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/berthd/berth/server/internal/core/boltfile"
)

// Stream is a class of records with its own retention and share of the size limit. The values are stored.
type Stream uint32

// The streams.
const (
	Events         Stream = iota // HistoryEvent
	Jobs                         // FinishedJob
	Specs                        // Job, under the ID of its FinishedJob
	Outputs                      // FinishedJob with only its ID and output
	Changes                      // Holdings of the objects that changed
	Baselines                    // Holdings of all objects, in one or more records of a revision
	Trace                        // SchedulingTrace with the changes of a revision
	TraceBaselines               // SchedulingTrace with everything, in one or more records of a revision
	streamCount
)

var bucketNames = [streamCount][]byte{
	[]byte("events"), []byte("jobs"), []byte("specs"), []byte("outputs"), []byte("changes"), []byte("baselines"), []byte("trace"), []byte("trace-baselines"),
}

// baselinesOf maps a stream of changes to the stream of the complete states that they start from.
var baselinesOf = map[Stream]Stream{Changes: Baselines, Trace: TraceBaselines}

// ID identifies a record within its stream, on every server.
type ID struct {
	// Revision is the log entry that the record follows from.
	Revision uint64
	Number   uint32
}

// String returns "REVISION-NUMBER".
func (id ID) String() string { return fmt.Sprintf("%d-%d", id.Revision, id.Number) }

// ParseID parses the result of ID.String.
func ParseID(text string) (ID, bool) {
	left, right, _ := strings.Cut(text, "-")
	revision, err1 := strconv.ParseUint(left, 10, 64)
	number, err2 := strconv.ParseUint(right, 10, 32)
	return ID{revision, uint32(number)}, err1 == nil && err2 == nil
}

// Record is a stored value.
type Record struct {
	Stream Stream
	ID
	// Time is that of the log entry, in ns since 1970. It need not increase with the revision.
	Time  int64
	Value []byte
}

// A key is the revision and the number. A value is a checksum of the key and the rest, the time, and the message.
const (
	keySize    = 12
	headerSize = 12
	// overhead is the space that a record takes in addition to its message, including bbolt's leaf element.
	overhead = keySize + headerSize + 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (r *Record) size() int64 { return int64(len(r.Value)) + overhead }

func (id ID) key() []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(make([]byte, 0, keySize), id.Revision), id.Number)
}

func checksum(key, rest []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, rest)
}

func (r *Record) encode() (key, value []byte) {
	key, value = r.key(), make([]byte, 4, headerSize+len(r.Value))
	value = append(binary.BigEndian.AppendUint64(value, uint64(r.Time)), r.Value...)
	binary.BigEndian.PutUint32(value, checksum(key, value[4:]))
	return key, value
}

// decode returns a record whose value is valid only in the transaction.
func decode(s Stream, key, value []byte) (Record, error) {
	if len(key) != keySize || len(value) < headerSize || binary.BigEndian.Uint32(value) != checksum(key, value[4:]) {
		return Record{}, fmt.Errorf("%w: wrong checksum of a record in %s", boltfile.ErrDamaged, bucketNames[s])
	}
	return Record{
		Stream: s, ID: ID{binary.BigEndian.Uint64(key), binary.BigEndian.Uint32(key[8:])},
		Time: int64(binary.BigEndian.Uint64(value[4:])), Value: value[headerSize:],
	}, nil
}
