package rpc

import (
	"fmt"
	"slices"

	"github.com/hashicorp/go-bexpr"
	"github.com/hashicorp/go-bexpr/grammar"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/berthd/berth/problem"
)

// Limits of a filter expression, which bound its cost.
const (
	maxFilter      = 1024   // bytes
	maxFilterSteps = 200000 // parser steps; the parser backtracks
	maxFilterLoops = 2      // nesting of "any" and "all"
)

const filterRemedy = `for example: status == "running" and node_name != "n1"`

// Filter is a boolean expression over the fields of an item, named as in JSON. A nil
// Filter keeps everything.
type Filter struct {
	evaluator *bexpr.Evaluator
	fields    []protoreflect.FieldDescriptor // the item's fields that the expression uses
}

// NewFilter compiles an expression for an item type. It returns nil for an empty expression.
func NewFilter(expression string, item protoreflect.MessageDescriptor) (*Filter, error) {
	if expression == "" {
		return nil, nil
	}
	if len(expression) > maxFilter {
		return nil, filterProblem("the expression is too long: %d bytes, at most %d are allowed", len(expression), maxFilter)
	}
	ast, err := grammar.Parse("", []byte(expression), grammar.MaxExpressions(maxFilterSteps))
	if err != nil {
		return nil, filterProblem("%w", err)
	}
	f := &Filter{}
	if err := f.checkExpression(ast.(grammar.Expression), item, nil, maxFilterLoops); err != nil {
		return nil, err
	}
	f.evaluator, err = bexpr.CreateEvaluator(expression, bexpr.WithMaxExpressions(maxFilterSteps))
	if err != nil {
		return nil, filterProblem("%w", err)
	}
	// Evaluating an empty item reveals type errors early.
	_, err = f.evaluate(f.fieldValues(emptyItem(item)))
	return f, err
}

func filterProblem(format string, args ...any) error {
	return problem.New(problem.Invalid, "filter", format, args...).WithRemedy(filterRemedy)
}

func emptyItem(item protoreflect.MessageDescriptor) protoreflect.Message {
	return MessageType(item).Zero()
}

// Matches reports whether an item matches.
func (f *Filter) Matches(item proto.Message) (bool, error) {
	if f == nil {
		return true, nil
	}
	return f.evaluate(f.fieldValues(item.ProtoReflect()))
}

// evaluate runs the expression. The evaluator panics on some type mismatches, which are reported as
// an invalid filter.
func (f *Filter) evaluate(datum map[string]any) (kept bool, err error) {
	defer func() {
		if p := recover(); p != nil {
			kept, err = false, filterProblem("an operator does not support the type of its field")
		}
	}()
	kept, err = f.evaluator.Evaluate(datum)
	if err != nil {
		return false, filterProblem("%w", err)
	}
	return kept, nil
}

// checkExpression validates and records the fields of an expression. bound holds the variables of enclosing
// loops.
func (f *Filter) checkExpression(e grammar.Expression, item protoreflect.MessageDescriptor, bound []string, loops int) error {
	switch e := e.(type) {
	case *grammar.UnaryExpression:
		return f.checkExpression(e.Operand, item, bound, loops)
	case *grammar.BinaryExpression:
		if err := f.checkExpression(e.Left, item, bound, loops); err != nil {
			return err
		}
		return f.checkExpression(e.Right, item, bound, loops)
	case *grammar.MatchExpression:
		return f.checkField(e.Selector.Path, item, bound)
	case *grammar.CollectionExpression:
		if loops == 0 {
			return filterProblem("any and all are nested more than %d deep", maxFilterLoops)
		}
		if err := f.checkField(e.Selector.Path, item, bound); err != nil {
			return err
		}
		n := e.NameBinding
		return f.checkExpression(e.Inner, item, append(slices.Clone(bound), n.Default, n.Index, n.Value), loops-1)
	}
	return nil
}

func (f *Filter) checkField(path []string, item protoreflect.MessageDescriptor, bound []string) error {
	if len(path) == 0 {
		return filterProblem("a field name is empty")
	}
	if slices.Contains(bound, path[0]) {
		return nil
	}
	at := item
	for i, name := range path {
		field := at.Fields().ByName(protoreflect.Name(name))
		if field == nil {
			return filterProblem("unknown field %q; the fields are %s", name, fieldNames(at))
		}
		if i == 0 && !slices.Contains(f.fields, field) {
			f.fields = append(f.fields, field)
		}
		if field.IsMap() || field.IsList() || field.Message() == nil || isWellKnownType(field.Message()) {
			return nil // the rest of the path is a key or an index
		}
		at = field.Message()
	}
	return nil
}

func fieldNames(item protoreflect.MessageDescriptor) string {
	var names []string
	for i := range item.Fields().Len() {
		names = append(names, string(item.Fields().Get(i).Name()))
	}
	return OrList(names)
}

// fieldValues returns the item's fields that the expression uses, in their JSON form.
func (f *Filter) fieldValues(item protoreflect.Message) map[string]any {
	datum := make(map[string]any, len(f.fields))
	for _, field := range f.fields {
		datum[string(field.Name())] = plainValue(field, item.Get(field))
	}
	return datum
}

// MessageType returns a message's Go type, which is always registered for a compiled-in schema.
func MessageType(desc protoreflect.MessageDescriptor) protoreflect.MessageType {
	t, err := protoregistry.GlobalTypes.FindMessageByName(desc.FullName())
	if err != nil {
		panic(fmt.Sprintf("message %s is not registered: %v", desc.FullName(), err))
	}
	return t
}
