package config

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Live returns a copy of current in which the fields that the schema marks as live have the values
// of next. It modifies neither argument.
func Live[M proto.Message](current, next M) M {
	out := proto.CloneOf(current)
	live(out.ProtoReflect(), next.ProtoReflect())
	return out
}

func live(m, next protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		free := options(f).GetLive()
		switch {
		case f.IsList() && f.Message() != nil && labelOf(f.Message()) != nil:
			liveList(f, m, next, free)
		case f.Message() != nil && f.Message().FullName() != durationName && !f.IsList() && !f.IsMap() && !free:
			if m.Has(f) || next.Has(f) {
				live(m.Mutable(f).Message(), next.Get(f).Message())
			}
		case free && next.Has(f):
			m.Set(f, next.Get(f))
		case free:
			m.Clear(f)
		}
	}
}

// liveList matches blocks by label. If blocks may be added and removed, the result has those of
// next, in its order.
func liveList(f protoreflect.FieldDescriptor, m, next protoreflect.Message, free bool) {
	label := labelOf(f.Message())
	old, wanted := map[string]protoreflect.Message{}, next.Get(f).List()
	for i := range m.Get(f).List().Len() {
		block := m.Get(f).List().Get(i).Message()
		old[block.Get(label).String()] = block
	}
	list := m.NewField(f).List()
	for i := range wanted.Len() {
		block := wanted.Get(i).Message()
		if known := old[block.Get(label).String()]; known != nil {
			live(known, block)
			list.Append(protoreflect.ValueOfMessage(known))
		} else if free {
			list.Append(protoreflect.ValueOfMessage(proto.Clone(block.Interface()).ProtoReflect()))
		}
	}
	if free {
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
