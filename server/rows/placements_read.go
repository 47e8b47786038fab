package rows

import (
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Placements is told what placements say. Numbers are in bounds: they name a node or a
// grant that was told before, in the present cohort.
type Placements interface {
	Cohort(c Cohort)
	// Node is an id, which lies in what is read.
	Node(id []byte)
	// Grant is an assignment and its encoding. It is shared, and must not be changed.
	Grant(a *berthv1.Assignment, wire string)
	// Run places instances with the indexes from first on.
	Run(ids *IDs, row int, node, grant int, first uint32, count int)
	// Row places one of which there is more to say.
	Row(id ID, node, grant int, index uint32, extra *berthv1.Alloc)
}

// PlacementReader reads placements. It remembers the grants that it has decoded: a large job comes
// in many entries, with few different ones. The zero value is ready; it is not safe for concurrent use.
type PlacementReader struct {
	grants map[string]decodedGrant // by encoding
	size   int                     // of the encodings, in bytes
}

type decodedGrant struct {
	message *berthv1.Assignment
	wire    string
}

// maxRemembered bounds PlacementReader.size; all is forgotten when there is more.
const maxRemembered = 128 << 10

func (p *PlacementReader) grant(r *in) decodedGrant {
	wire := r.bytes()
	g, known := p.grants[string(wire)]
	if known || r.err != nil {
		return g
	}
	g = decodedGrant{&berthv1.Assignment{}, string(wire)}
	if err := proto.Unmarshal(wire, g.message); err != nil {
		r.fail("decoding a grant: %w", err)
		return g
	}
	if p.size += len(wire); p.grants == nil || p.size > maxRemembered {
		p.grants, p.size = map[string]decodedGrant{}, len(wire)
	}
	p.grants[g.wire] = g
	return g
}

// Read tells what placements say, until something is wrong.
func (p *PlacementReader) Read(data []byte, to Placements) error {
	r := in{b: data}
	version := r.version(PlacementVersion)
	ids := idsOf(version, r.id())
	next, rows, nodes, grants, cohort := uint64(0), 0, uint64(0), uint64(0), false
	place := func() (node, grant, index uint64) {
		node = r.uint(math.MaxUint32)
		index = next + uint64(r.int())
		grant = r.uint(math.MaxUint32)
		if r.err == nil && (!cohort || node >= nodes || grant >= grants || index > math.MaxUint32) {
			r.fail("a row names a node, a grant or an index that there is not")
		}
		return node, grant, index
	}
	for r.err == nil && len(r.b) > 0 {
		switch record := r.byte(); record {
		case recordCohort:
			c := Cohort{Namespace: string(r.bytes()), Job: string(r.bytes()), Group: string(r.bytes()), EvalID: string(r.bytes()), JobVersion: r.uint(math.MaxUint32)}
			if cohort, next, grants = true, 0, 0; r.err == nil && validText(&r, c.Namespace, c.Job, c.Group, c.EvalID) {
				to.Cohort(c)
			}
		case recordNode:
			if id := r.bytes(); !utf8.Valid(id) {
				r.fail("a node's id is no valid UTF-8")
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
			node, grant, index := place()
			count := r.uint(uint64(MaxRows - rows))
			if r.err == nil && (count == 0 || index+count > math.MaxUint32+1) {
				r.fail("a run of %d rows from %d on", count, index)
			}
			if r.err == nil {
				to.Run(ids, rows, int(node), int(grant), uint32(index), int(count))
				rows, next = rows+int(count), index+count
			}
		case recordRow:
			node, grant, index := place()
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
			r.fail("a record of kind %d is not known", record)
		}
	}
	return r.err
}
