package config

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Live returns a copy of current in which the fields that the schema marks as live have the values
// of next. It modifies neither argument.
func Live[M proto.Message](current, next M) M {
	out := proto.CloneOf(current)
	copyLive(out.ProtoReflect(), next.ProtoReflect())
	return out
}

func copyLive(m, next protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		isLive := options(f).GetLive()
		switch {
		case f.IsList() && f.Message() != nil && labelOf(f.Message()) != nil:
			copyLiveList(f, m, next, isLive)
		case f.Message() != nil && f.Message().FullName() != durationName && !f.IsList() && !f.IsMap() && !isLive:
			if m.Has(f) || next.Has(f) {
				copyLive(m.Mutable(f).Message(), next.Get(f).Message())
			}
		case isLive && next.Has(f):
			m.Set(f, next.Get(f))
		case isLive:
			m.Clear(f)
		}
	}
}

// copyLiveList copies the live fields of blocks with matching labels. If the list itself is live,
// blocks are also added, removed and reordered to match next.
func copyLiveList(f protoreflect.FieldDescriptor, m, next protoreflect.Message, isLive bool) {
	label := labelOf(f.Message())
	old, wanted := map[string]protoreflect.Message{}, next.Get(f).List()
	for i := range m.Get(f).List().Len() {
		block := m.Get(f).List().Get(i).Message()
		old[block.Get(label).String()] = block
	}
	list := m.NewField(f).List()
	for i := range wanted.Len() {
		block := wanted.Get(i).Message()
		if existing := old[block.Get(label).String()]; existing != nil {
			copyLive(existing, block)
			list.Append(protoreflect.ValueOfMessage(existing))
		} else if isLive {
			list.Append(protoreflect.ValueOfMessage(proto.Clone(block.Interface()).ProtoReflect()))
		}
	}
	if isLive {
		m.Set(f, protoreflect.ValueOfList(list))
	}
}

// labelOf returns the field that identifies a repeated block, or nil.
func labelOf(m protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	for i := range m.Fields().Len() {
		if f := m.Fields().Get(i); options(f).GetLabel() {
			return f
		}
	}
	return nil
}
