package dispatch

import (
	"encoding/binary"
	"slices"
	"sync"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Assignments and reports make up most session traffic. They are encoded and decoded by hand,
// because intermediate messages cost more than the placements themselves. The wire format follows
// the schema, which FuzzReportsWire and the tests check against the generated code.

// Fields of the schema that are written and read by hand.
const (
	agentReport      protowire.Number = 3 // AgentMessage.report
	reportSequence   protowire.Number = 1 // StatusReport
	reportUpdates    protowire.Number = 2
	updateAlloc      protowire.Number = 1 // AllocStatusUpdate
	updateStatus     protowire.Number = 2
	updateTime       protowire.Number = 4
	timeSeconds      protowire.Number = 1 // Timestamp
	timeNanos        protowire.Number = 2
	assignComplete   protowire.Number = 1 // Assignments
	assignAppliesTo  protowire.Number = 2
	assignResultsIn  protowire.Number = 3
	assignJobs       protowire.Number = 4
	assignAllocs     protowire.Number = 5
	assignRemoved    protowire.Number = 6
	serverAssignment protowire.Number = 2 // ServerMessage.assignments
)

// wireHead is the space reserved for the tag and length of the assignments.
const wireHead = 1 + binary.MaxVarintLen64

// wireBuffers pools the buffers of outgoing assignments and of incoming messages that span several
// frames. After sending, gRPC returns a buffer to the pool only if it is larger than 1 KiB.
var wireBuffers = wirePool{sync.Pool{New: func() any { b := make([]byte, 0, 1536); return &b }}}

// wirePool implements mem.BufferPool.
type wirePool struct{ sync.Pool }

// maxPooled limits the size of pooled buffers, in bytes.
const maxPooled = 1 << 20

// Get returns a buffer of n uninitialized bytes.
func (p *wirePool) Get(n int) *[]byte {
	b := p.Pool.Get().(*[]byte)
	*b = slices.Grow(*b, n)[:n]
	return b
}

// Put returns an unused buffer to the pool.
func (p *wirePool) Put(b *[]byte) {
	if cap(*b) <= maxPooled {
		*b = (*b)[:0]
		p.Pool.Put(b)
	}
}

// wrap turns the assignments that follow wireHead bytes into an encoded ServerMessage.
func wrap(b *[]byte) mem.Buffer {
	whole := mem.NewBuffer(b, &wireBuffers)
	defer whole.Free() // the result holds its own reference
	head := protowire.AppendVarint(protowire.AppendTag(make([]byte, 0, wireHead), serverAssignment, protowire.BytesType), uint64(len(*b)-wireHead))
	begin := wireHead - len(head)
	copy((*b)[begin:], head)
	return whole.Slice(begin, len(*b))
}

// appendNested appends a field whose value is a message that write appends.
func appendNested(b []byte, field protowire.Number, write func([]byte) []byte) []byte {
	const usual = 2 // bytes of a length from 128 to 16383
	b = protowire.AppendTag(b, field, protowire.BytesType)
	begin := len(b)
	b = write(append(b, 0, 0))
	n := len(b) - begin - usual
	switch size := protowire.SizeVarint(uint64(n)); {
	case size < usual:
		b = slices.Delete(b, begin, begin+usual-size)
	case size > usual:
		b = slices.Insert(b, begin, make([]byte, size-usual)...)
	}
	binary.PutUvarint(b[begin:], uint64(n))
	return b
}

// encodedJobs caches encoded jobs across sessions, because a large job is sent to many agents.
type encodedJobs struct {
	mu   sync.Mutex
	jobs map[*berthv1.Job][]byte
}

// maxEncodedJobs limits encodedJobs, which is cleared when it is full.
const maxEncodedJobs = 512

// get returns the encoding of decrypt(job).
func (e *encodedJobs) get(job *berthv1.Job, decrypt func(*berthv1.Job) *berthv1.Job) []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	b, ok := e.jobs[job]
	if !ok {
		b, _ = proto.Marshal(decrypt(job)) // cannot fail, because the job was decoded from a valid message
		if e.jobs == nil || len(e.jobs) >= maxEncodedJobs {
			e.jobs = map[*berthv1.Job][]byte{}
		}
		e.jobs[job] = b
	}
	return b
}
