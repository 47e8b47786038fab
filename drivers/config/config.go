// Package config strictly decodes a task's config block into a driver's config message. The
// message's fields and their (spec) options are the schema. Any mismatch is an Invalid error that
// names the key. Every driver calls it first.
package config

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hbollon/go-edlib"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Decode decodes block into dst. A key is a field's proto name or its spec name. Enumerated
// strings get their defaults. An error's Field is a path such as "config.mount[1].path".
func Decode(block *structpb.Struct, dst proto.Message) error {
	return decodeMessage("config", block.GetFields(), dst.ProtoReflect())
}

func decodeMessage(path string, values map[string]*structpb.Value, m protoreflect.Message) error {
	fields := m.Descriptor().Fields()
	byName := make(map[string]protoreflect.FieldDescriptor, 2*fields.Len())
	for i := range fields.Len() {
		f := fields.Get(i)
		byName[string(f.Name())] = f
		if name := options(f).GetName(); name != "" {
			byName[name] = f
		}
	}
	keys := slices.Sorted(maps.Keys(values))
	seen := make(map[protoreflect.FieldDescriptor]string, len(keys))
	for _, k := range keys {
		f := byName[k]
		if f == nil || options(f).GetServerSet() {
			return unknownKey(path, k, byName)
		}
		if other, ok := seen[f]; ok {
			return problem.New(problem.Invalid, path+"."+k, "%s is the same key as %s", k, other)
		}
		seen[f] = k
		if _, null := values[k].GetKind().(*structpb.Value_NullValue); null {
			continue
		}
		if err := decodeField(path+"."+k, values[k], f, m); err != nil {
			return err
		}
	}
	return applyDefaults(path, m)
}

// applyDefaults checks required fields and fills in the defaults of enumerated strings.
func applyDefaults(path string, m protoreflect.Message) error {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if m.Has(f) {
			continue
		}
		opts := options(f)
		if opts.GetRequired() {
			return problem.New(problem.Invalid, path+"."+specName(f), "is missing")
		}
		if len(opts.GetValues()) > 0 && opts.GetDefault() != "" {
			if s, err := strconv.Unquote(opts.GetDefault()); err == nil {
				m.Set(f, protoreflect.ValueOfString(s))
			}
		}
	}
	return nil
}

func decodeField(path string, v *structpb.Value, f protoreflect.FieldDescriptor, m protoreflect.Message) error {
	switch {
	case f.IsMap():
		return decodeMap(path, v, f, m)
	case f.IsList():
		return decodeList(path, v, f, m)
	case f.Message() != nil && f.Message().FullName() != durationName:
		// A single block may be represented as a list of one.
		if l := v.GetListValue().GetValues(); len(l) == 1 {
			v = l[0]
		}
		s := v.GetStructValue()
		if s == nil {
			return wrongType(path, v, "a block")
		}
		return decodeMessage(path, s.GetFields(), m.Mutable(f).Message())
	}
	val, err := decodeScalar(path, v, f)
	if err != nil {
		return err
	}
	m.Set(f, val)
	return nil
}

func decodeList(path string, v *structpb.Value, f protoreflect.FieldDescriptor, m protoreflect.Message) error {
	items := v.GetListValue().GetValues()
	if v.GetListValue() == nil {
		if v.GetStructValue() == nil || f.Message() == nil {
			return wrongType(path, v, "a list")
		}
		items = []*structpb.Value{v}
	}
	list := m.Mutable(f).List()
	for i, item := range items {
		at := fmt.Sprintf("%s[%d]", path, i)
		if f.Message() == nil {
			val, err := decodeScalar(at, item, f)
			if err != nil {
				return err
			}
			list.Append(val)
			continue
		}
		s := item.GetStructValue()
		if s == nil {
			return wrongType(at, item, "a block")
		}
		if err := decodeMessage(at, s.GetFields(), list.AppendMutable().Message()); err != nil {
			return err
		}
	}
	return nil
}

func decodeMap(path string, v *structpb.Value, f protoreflect.FieldDescriptor, m protoreflect.Message) error {
	s := v.GetStructValue()
	if s == nil || f.MapValue().Message() != nil || f.MapKey().Kind() != protoreflect.StringKind {
		return wrongType(path, v, "a map of strings")
	}
	mp := m.Mutable(f).Map()
	for k, item := range s.GetFields() {
		val, err := decodeScalar(path+"."+k, item, f.MapValue())
		if err != nil {
			return err
		}
		mp.Set(protoreflect.ValueOfString(k).MapKey(), val)
	}
	return nil
}

const durationName = "google.protobuf.Duration"

func decodeScalar(path string, v *structpb.Value, f protoreflect.FieldDescriptor) (protoreflect.Value, error) {
	var none protoreflect.Value
	switch f.Kind() {
	case protoreflect.MessageKind:
		d, err := time.ParseDuration(v.GetStringValue())
		if err != nil || d < 0 {
			return none, wrongType(path, v, `a duration such as "5s"`)
		}
		return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), nil
	case protoreflect.StringKind:
		return decodeString(path, v, f)
	case protoreflect.BoolKind:
		switch k := v.GetKind().(type) {
		case *structpb.Value_BoolValue:
			return protoreflect.ValueOfBool(k.BoolValue), nil
		case *structpb.Value_StringValue:
			if k.StringValue == "true" || k.StringValue == "false" {
				return protoreflect.ValueOfBool(k.StringValue == "true"), nil
			}
		}
		return none, wrongType(path, v, "true or false")
	}
	n, ok := number(v)
	if !ok || n != math.Trunc(n) {
		return none, wrongType(path, v, "a whole number")
	}
	return decodeNumber(path, n, f)
}

func decodeString(path string, v *structpb.Value, f protoreflect.FieldDescriptor) (protoreflect.Value, error) {
	s, ok := v.GetKind().(*structpb.Value_StringValue)
	if !ok {
		// Convert numbers and bools where a string is expected (args = [8080]).
		switch k := v.GetKind().(type) {
		case *structpb.Value_NumberValue:
			return protoreflect.ValueOfString(strconv.FormatFloat(k.NumberValue, 'f', -1, 64)), nil
		case *structpb.Value_BoolValue:
			return protoreflect.ValueOfString(strconv.FormatBool(k.BoolValue)), nil
		}
		return protoreflect.Value{}, wrongType(path, v, "a string")
	}
	if strings.ContainsRune(s.StringValue, 0) {
		return protoreflect.Value{}, problem.New(problem.Invalid, path, "contains a NUL byte")
	}
	if allowed := options(f).GetValues(); len(allowed) > 0 {
		for _, a := range allowed {
			if a == s.StringValue {
				return protoreflect.ValueOfString(a), nil
			}
		}
		return protoreflect.Value{}, problem.New(problem.Invalid, path, "%q is not one of %s",
			s.StringValue, strings.Join(allowed, ", "))
	}
	return protoreflect.ValueOfString(s.StringValue), nil
}

func decodeNumber(path string, n float64, f protoreflect.FieldDescriptor) (protoreflect.Value, error) {
	low, high := float64(math.MinInt32), float64(math.MaxInt32)
	var newValue func() protoreflect.Value
	switch f.Kind() {
	case protoreflect.Int32Kind:
		newValue = func() protoreflect.Value { return protoreflect.ValueOfInt32(int32(n)) }
	case protoreflect.Uint32Kind:
		low, high = 0, math.MaxUint32
		newValue = func() protoreflect.Value { return protoreflect.ValueOfUint32(uint32(n)) }
	case protoreflect.Int64Kind:
		// Config numbers are float64, which is inexact beyond 2^53.
		low, high = -(1 << 53), 1<<53
		newValue = func() protoreflect.Value { return protoreflect.ValueOfInt64(int64(n)) }
	case protoreflect.Uint64Kind:
		low, high = 0, 1<<53
		newValue = func() protoreflect.Value { return protoreflect.ValueOfUint64(uint64(n)) }
	default:
		return protoreflect.Value{}, problem.New(problem.Internal, path, "the driver's schema has a field of kind %s", f.Kind())
	}
	opts := options(f)
	if opts.GetMin() != 0 {
		low = float64(opts.GetMin())
	}
	if opts.GetMax() != 0 {
		high = float64(opts.GetMax())
	}
	if n < low || n > high {
		return protoreflect.Value{}, problem.New(problem.Invalid, path, "%.0f is not between %.0f and %.0f", n, low, high)
	}
	return newValue(), nil
}

// number also accepts numeric strings, which HCL interpolation produces.
func number(v *structpb.Value) (float64, bool) {
	switch k := v.GetKind().(type) {
	case *structpb.Value_NumberValue:
		return k.NumberValue, !math.IsNaN(k.NumberValue) && !math.IsInf(k.NumberValue, 0)
	case *structpb.Value_StringValue:
		n, err := strconv.ParseInt(k.StringValue, 10, 64)
		return float64(n), err == nil
	}
	return 0, false
}

func wrongType(path string, v *structpb.Value, want string) error {
	got := "nothing"
	if v.GetKind() != nil {
		got = fmt.Sprint(v.AsInterface())
	}
	if len(got) > 40 {
		got = got[:40] + "..."
	}
	return problem.New(problem.Invalid, path, "must be %s, not %s", want, got)
}

func unknownKey(path, key string, fields map[string]protoreflect.FieldDescriptor) error {
	names := make([]string, 0, len(fields))
	for _, f := range fields {
		names = append(names, specName(f))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	p := problem.New(problem.Invalid, path+"."+key, "unknown key")
	if best := nearest(key, names); best != "" {
		return p.WithRemedy("did you mean %q?", best)
	}
	return p.WithRemedy("valid keys: %s", strings.Join(names, ", "))
}

func options(f protoreflect.FieldDescriptor) *berthv1.SpecOptions {
	o, _ := proto.GetExtension(f.Options(), berthv1.E_Spec).(*berthv1.SpecOptions)
	return o
}

func specName(f protoreflect.FieldDescriptor) string {
	if n := options(f).GetName(); n != "" {
		return n
	}
	return string(f.Name())
}

// nearest returns the name within an edit distance of 2 from key, or "".
func nearest(key string, names []string) string {
	best, bestDistance := "", 3
	for _, n := range names {
		if d := edlib.OSADamerauLevenshteinDistance(key, n); d < bestDistance {
			best, bestDistance = n, d
		}
	}
	return best
}
