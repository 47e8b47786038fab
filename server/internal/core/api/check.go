package api

import (
	"math"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
)

// checkMessage rejects values that protobuf can carry but JSON cannot represent: out-of-range
// enums and durations, invalid UTF-8, NaN and infinity, and values without a kind. This ensures
// that everything stored can be read back.
func checkMessage(m proto.Message) error {
	if p := checkReflect(m.ProtoReflect(), gateway.MaxNesting); p != nil {
		return p
	}
	return nil
}

// checkReflect checks a message recursively. The field of an error is relative to the message, so
// paths are built only on failure.
func checkReflect(m protoreflect.Message, depth int) (p *problem.Error) {
	if depth == 0 {
		return problem.New(problem.Invalid, "", "nested too deeply").WithRemedy("nest at most %d levels", gateway.MaxNesting)
	}
	switch v := m.Interface().(type) {
	case *durationpb.Duration:
		return checkDuration(v)
	case *timestamppb.Timestamp:
		if v.CheckValid() != nil {
			return problem.New(problem.Invalid, "", "the time must be between the years 1 and 9999")
		}
		return nil
	case *structpb.Value:
		if v.GetKind() == nil {
			return problem.New(problem.Invalid, "", "the value has no kind set")
		}
		if n, ok := v.GetKind().(*structpb.Value_NumberValue); ok && (math.IsNaN(n.NumberValue) || math.IsInf(n.NumberValue, 0)) {
			return problem.New(problem.Invalid, "", "%v is not a valid JSON number", n.NumberValue)
		}
	}
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if p = checkField(field, v, depth-1); p != nil {
			p.Field = joinPath(string(field.Name()), p.Field)
		}
		return p == nil
	})
	return p
}

func checkDuration(d *durationpb.Duration) *problem.Error {
	switch {
	case d.CheckValid() != nil:
		return problem.New(problem.Invalid, "", "the duration is out of range")
	case d.GetSeconds() < 0 || d.GetNanos() < 0:
		return problem.New(problem.Invalid, "", "the duration is negative: %s", d.AsDuration())
	}
	return nil
}

func checkField(field protoreflect.FieldDescriptor, v protoreflect.Value, depth int) (p *problem.Error) {
	switch {
	case field.IsList():
		for i := range v.List().Len() {
			if p := checkValue(field, v.List().Get(i), depth); p != nil {
				p.Field = joinPath("["+strconv.Itoa(i)+"]", p.Field)
				return p
			}
		}
		return nil
	case field.IsMap():
		v.Map().Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
			if p = checkValue(field.MapKey(), k.Value(), depth); p == nil {
				p = checkValue(field.MapValue(), v, depth)
			}
			if p != nil {
				p.Field = joinPath("["+strconv.Quote(k.String())+"]", p.Field)
			}
			return p == nil
		})
		return p
	}
	return checkValue(field, v, depth)
}

func checkValue(field protoreflect.FieldDescriptor, v protoreflect.Value, depth int) *problem.Error {
	switch field.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return checkReflect(v.Message(), depth)
	case protoreflect.EnumKind:
		if field.Enum().Values().ByNumber(v.Enum()) == nil {
			return problem.New(problem.Invalid, "", "invalid enum value %d", v.Enum()).
				WithRemedy("use %s", gateway.EnumNames(field.Enum()))
		}
	case protoreflect.StringKind:
		if !utf8.ValidString(v.String()) {
			return problem.New(problem.Invalid, "", "not valid UTF-8")
		}
	}
	return nil
}

// joinPath joins a field name and a path relative to it.
func joinPath(name, rest string) string {
	if rest == "" || rest[0] == '[' {
		return name + rest
	}
	return name + "." + rest
}
