package rows

import (
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Placements receives decoded placements. Numbers always refer to an earlier node, or to an
// earlier grant of the current cohort.
type Placements interface {
	Cohort(c Cohort)
	// Node receives a node ID, which aliases the input.
	Node(id []byte)
	// Grant receives an assignment and its encoding. Both are shared and must not be modified.
	Grant(a *berthv1.Assignment, wire string)
	// Run places consecutive instances, starting at index first.
	Run(ids *IDs, row int, node, grant int, first uint32, count int)
	// Row places one instance that has extra fields.
	Row(id ID, node, grant int, index uint32, extra *berthv1.Alloc)
}

// PlacementReader decodes placements. It caches decoded grants, because a large job spans many
// entries but has few distinct grants. The zero value is ready to use. It is not safe for
// concurrent use.
type PlacementReader struct {
	grants map[string]decodedGrant // by encoding
	size   int                     // total size of the cached encodings, in bytes
}

type decodedGrant struct {
	message *berthv1.Assignment
	wire    string
}

// maxGrantCacheBytes limits PlacementReader.size. The cache is cleared when it is exceeded.
const maxGrantCacheBytes = 128 << 10

func (p *PlacementReader) grant(r *decoder) decodedGrant {
	wire := r.bytes()
	g, ok := p.grants[string(wire)]
	if ok || r.err != nil {
		return g
	}
	g = decodedGrant{&berthv1.Assignment{}, string(wire)}
	if err := proto.Unmarshal(wire, g.message); err != nil {
		r.fail("decoding a grant: %w", err)
		return g
	}
	if p.size += len(wire); p.grants == nil || p.size > maxGrantCacheBytes {
		p.grants, p.size = map[string]decodedGrant{}, len(wire)
	}
	p.grants[g.wire] = g
	return g
}

// Read delivers placements until the end of the input or the first error.
func (p *PlacementReader) Read(data []byte, to Placements) error {
	r := decoder{b: data}
	version := r.version(PlacementVersion)
	ids := idsForFormat(version, r.id())
	next, rows, nodes, grants, cohort := uint64(0), 0, uint64(0), uint64(0), false
	readPosition := func() (node, grant, index uint64) {
		node = r.uint(math.MaxUint32)
		index = next + uint64(r.int())
		grant = r.uint(math.MaxUint32)
		if r.err == nil && (!cohort || node >= nodes || grant >= grants || index > math.MaxUint32) {
			r.fail("a row refers to an invalid node, grant or index")
		}
		return node, grant, index
	}
	for r.err == nil && len(r.b) > 0 {
		switch record := r.byte(); record {
		case recordCohort:
			c := Cohort{Namespace: string(r.bytes()), Job: string(r.bytes()), Group: string(r.bytes()), EvalID: string(r.bytes()), JobVersion: r.uint(math.MaxUint32)}
			if cohort, next, grants = true, 0, 0; r.err == nil && checkUTF8(&r, c.Namespace, c.Job, c.Group, c.EvalID) {
				to.Cohort(c)
			}
		case recordNode:
			if id := r.bytes(); !utf8.Valid(id) {
				r.fail("a node ID is not valid UTF-8")
			} else if r.err == nil {
				nodes++
				to.Node(id)
			}
		case recordGrant:
			if g := p.grant(&r); r.err == nil {
				grants++
				to.Grant(g.message, g.wire)
			}
		case recordRun:
			node, grant, index := readPosition()
			count := r.uint(uint64(MaxRows - rows))
			if r.err == nil && (count == 0 || index+count > math.MaxUint32+1) {
				r.fail("invalid run of %d rows from index %d", count, index)
			}
			if r.err == nil {
				to.Run(ids, rows, int(node), int(grant), uint32(index), int(count))
				rows, next = rows+int(count), index+count
			}
		case recordRow:
			node, grant, index := readPosition()
			extra := &berthv1.Alloc{}
			unmarshal(&r, extra)
			if rows == MaxRows {
				r.fail("there are more than %d rows", MaxRows)
			}
			if r.err == nil {
				to.Row(ids.At(rows), int(node), int(grant), uint32(index), extra)
				rows, next = rows+1, index+1
			}
		default:
			r.fail("unknown record type %d", record)
		}
	}
	return r.err
}
