package state

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// nodeReader decodes nodes and shares identical hardware messages. Hardware is most of a node and
// a fleet has few types, so 100,000 nodes take a third of the time and memory.
type nodeReader struct {
	shared map[string]*berthv1.Hardware
	rest   []byte // a node without its hardware
}

// hardwareField is the field number of Node.hardware.
const hardwareField = 12

var errCorruptNode = errors.New("corrupt node record")

// read decodes a length-prefixed node.
func (r *nodeReader) read(b []byte) (*berthv1.Node, error) {
	encoded, n := protowire.ConsumeBytes(b)
	if n != len(b) {
		return nil, errCorruptNode
	}
	var hardware []byte
	r.rest = r.rest[:0]
	for b := encoded; len(b) > 0; {
		field, kind, n := protowire.ConsumeField(b)
		switch {
		case n < 0:
			return nil, protowire.ParseError(n)
		case field != hardwareField:
			r.rest = append(r.rest, b[:n]...)
		case kind != protowire.BytesType || hardware != nil:
			return nil, errCorruptNode
		default:
			hardware, _ = protowire.ConsumeBytes(b[protowire.SizeTag(field):n])
		}
		b = b[n:]
	}
	node := &berthv1.Node{}
	if err := proto.Unmarshal(r.rest, node); err != nil || hardware == nil {
		return node, err
	}
	node.Hardware = r.shared[string(hardware)]
	if node.Hardware == nil {
		node.Hardware = &berthv1.Hardware{}
		r.shared[string(hardware)] = node.Hardware
		return node, proto.Unmarshal(hardware, node.Hardware)
	}
	return node, nil
}
