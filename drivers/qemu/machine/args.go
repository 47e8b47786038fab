package machine

import (
	"bytes"
	"encoding/json"
	"strings"
)

// props are the ordered properties of a QEMU object. A value is a string, a bool, an integer, a
// list or nested props.
type props []prop

type prop struct {
	key   string
	value any
}

// with adds a property.
func (p props) with(key string, value any) props { return append(p, prop{key, value}) }

// withIf adds a property if the condition is true.
func (p props) withIf(cond bool, key string, value any) props {
	if !cond {
		return p
	}
	return p.with(key, value)
}

// MarshalJSON keeps the order, unlike a map.
func (p props) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	b.WriteByte('{')
	for i, entry := range p {
		if i > 0 {
			b.WriteByte(',')
		}
		for j, part := range []any{entry.key, entry.value} {
			text, err := marshal(part)
			if err != nil {
				return nil, err
			}
			if j > 0 {
				b.WriteByte(':')
			}
			b.Write(text)
		}
	}
	b.WriteByte('}')
	return b.Bytes(), nil
}

// marshal encodes JSON without escaping "<" and "&", to keep the arguments readable.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

// builder collects the arguments.
type builder struct {
	in     *Input
	choice Choice
	out    Machine
	board  board
	bus    bus
	// boot maps device IDs to boot indexes.
	boot map[string]int
	// scsiDrives is set once the SCSI controller for CD-ROM drives exists.
	scsiDrives bool
	// part, if not nil, collects the output instead of Args; see begin.
	part *Part
	// err is the first marshalling error. Valid props never cause one.
	err error
}

// flag adds "-name value", where value joins the "key" or "key=value" items with commas. Commas
// inside an item are doubled, which is QEMU's escaping.
func (b *builder) flag(name string, items ...string) {
	b.out.Args = append(b.out.Args, "-"+name)
	if len(items) == 0 {
		return
	}
	for i, item := range items {
		items[i] = strings.ReplaceAll(item, ",", ",,")
	}
	b.out.Args = append(b.out.Args, strings.Join(items, ","))
}

// raw adds "-name value" unescaped, for options whose value QEMU does not split.
func (b *builder) raw(name, value string) { b.out.Args = append(b.out.Args, "-"+name, value) }

func (b *builder) json(name string, p props) {
	text, err := json.Marshal(p)
	if b.err == nil {
		b.err = err
	}
	if b.part != nil {
		b.part.Args = append(b.part.Args, Arg{name, text})
		return
	}
	b.raw(name, string(text))
}

// begin starts a part, which collects all output until end.
func (b *builder) begin(id string) { b.part = &Part{ID: id, Boot: b.boot[id], Node: -1} }

func (b *builder) end() {
	b.out.Parts = append(b.out.Parts, *b.part)
	b.part = nil
}

func (b *builder) object(p props)   { b.json("object", p) }
func (b *builder) blockdev(p props) { b.json("blockdev", p) }
func (b *builder) netdev(p props)   { b.json("netdev", p) }
func (b *builder) device(p props)   { b.json("device", p) }
