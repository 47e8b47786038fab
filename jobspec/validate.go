package jobspec

import (
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/jobspec/internal/schema"
	"github.com/berthd/berth/jobspec/internal/syntax"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxProblems bounds the result of Validate.
const maxProblems = 100

// Validate returns the problems of a job, which may be as written or canonical. Each problem has
// kind Invalid and a field path such as groups[web].tasks[server].driver. Validate reads only the
// job and does not modify it.
func Validate(job *berthv1.Job) []*problem.Error {
	c := &checker{}
	if job == nil {
		return []*problem.Error{problem.New(problem.Invalid, "job", "job is missing")}
	}
	where := "job"
	if job.GetName() != "" {
		where = fmt.Sprintf("job %q", job.GetName())
	}
	c.message(schema.Of(job.ProtoReflect().Descriptor()), job.ProtoReflect(), "", where)
	c.job(withNetworks(job))
	size := jobSize(job)
	if len(c.problems) == 0 && size > MaxJob/64 { // a smaller job stays within the limit even with defaults
		size = jobSize(Canonicalize(job))
	}
	if size > MaxJob {
		c.add("", "move large templates to artifacts, or split the job", "the job is %d KiB; at most %d KiB are allowed", (size+1023)>>10, MaxJob>>10)
	}
	return c.problems
}

func jobSize(job *berthv1.Job) int { return proto.Size(job) - proto.Size(job.GetSource()) }

// checker collects the problems of a job: first against the schema (this file), then against the
// rules that the schema cannot express (rules*.go).
type checker struct {
	problems []*problem.Error
	groups   []string // names of the job's groups
}

func (c *checker) add(path, remedy, format string, args ...any) {
	if len(c.problems) < maxProblems {
		p := problem.New(problem.Invalid, path, "%s", syntax.Truncate(fmt.Sprintf(format, args...)))
		p.Remedy = syntax.Truncate(remedy)
		c.problems = append(c.problems, p)
	}
}

// message checks msg against the schema, recursively. where names it in errors.
func (c *checker) message(m *schema.Message, msg protoreflect.Message, path, where string) {
	for _, f := range m.Fields {
		if !msg.Has(f.Desc) {
			if f.Options.GetRequired() {
				c.add(join(path, string(f.Desc.Name())), "", "%s has no %s", where, f.Name)
			}
			continue
		}
		fieldPath := join(path, string(f.Desc.Name()))
		value := msg.Get(f.Desc)
		switch {
		case f.Kind == schema.Scalar && f.List:
			c.scalars(f, value.List(), fieldPath)
		case f.Kind == schema.Scalar:
			c.scalar(f, value, fieldPath)
		case f.Kind == schema.Map:
			c.entries(f, value.Map(), fieldPath)
		case f.Kind == schema.Free:
			c.freeForm(msg, f, fieldPath)
		case f.Kind == schema.Block && f.List:
			c.blocks(f, value.List(), fieldPath)
		case f.Kind == schema.Block:
			c.message(f.Message(), value.Message(), fieldPath, f.Name)
		}
	}
}

func (c *checker) scalar(f *schema.Field, v protoreflect.Value, path string) {
	if s, ok := v.Interface().(string); ok {
		if !c.text(s, f.Name, path) {
			return
		}
		if reason := f.Check(v); reason != "" {
			c.add(path, syntax.DidYouMean(s, f.Values()), "%s %s", f.Name, reason)
		}
		return
	}
	if reason := f.Check(v); reason != "" {
		c.add(path, "", "%s %s", f.Name, reason)
	}
}

func (c *checker) text(s, name, path string) bool {
	switch {
	case len(s) > MaxText:
		c.add(path, "", "%s is longer than %d KiB", name, MaxText>>10)
	case !utf8.ValidString(s):
		c.add(path, "", "%s is not UTF-8 text", name)
	default:
		return true
	}
	return false
}

// scalars checks a list of values. A list of enumerated values cannot contain duplicates.
func (c *checker) scalars(f *schema.Field, list protoreflect.List, path string) {
	if list.Len() > MaxEntries {
		c.add(path, "", "%s has more than %d values", f.Name, MaxEntries)
		return
	}
	seen := map[any]bool{}
	for i := range list.Len() {
		v := list.Get(i)
		c.scalar(f, v, path)
		if key := v.Interface(); len(f.Values()) > 0 || f.Aliases != nil {
			if seen[key] {
				c.add(path, "", "%s contains %q twice", f.Name, key)
			}
			seen[key] = true
		}
	}
}

func (c *checker) entries(f *schema.Field, entries protoreflect.Map, path string) {
	if entries.Len() > MaxEntries {
		c.add(path, "", "%s has more than %d entries", f.Name, MaxEntries)
		return
	}
	values := make(map[string]string, entries.Len())
	for k, v := range entries.Range {
		values[k.String()] = v.String()
	}
	for _, k := range sortedKeys(values) {
		at := path + "[" + k + "]"
		switch {
		case k == "":
			c.add(at, "", "%s has an empty key", f.Name)
		case len(k) > 256:
			c.add(path, "", "%s has a key longer than 256 bytes", f.Name)
		case c.text(k, "a key of "+f.Name, at):
			c.text(values[k], k+" in "+f.Name, at)
		}
	}
}

func (c *checker) blocks(f *schema.Field, list protoreflect.List, path string) {
	if list.Len() > MaxElements {
		c.add(path, "", "more than %d %s blocks", MaxElements, f.Name)
		return
	}
	m := f.Message()
	seen := map[string]bool{}
	for i, key := range elementKeys(m, list) {
		element, at := list.Get(i).Message(), path+"["+key+"]"
		where, label := f.Name, labelOf(m, element)
		if label != "" {
			where = fmt.Sprintf("%s %q", f.Name, label)
			if seen[label] && !mayRepeat[f.Desc.FullName()] {
				c.add(join(at, string(m.Label.Desc.Name())), "", "duplicate %s", where)
			}
			seen[label] = true
		}
		c.message(m, element, at, where)
	}
}

// mayRepeat lists the blocks whose labels need not be unique.
var mayRepeat = map[protoreflect.FullName]bool{"berth.v1.Resources.devices": true}

// freeForm checks the limits of a free-form field and, if the driver is known, its schema.
func (c *checker) freeForm(msg protoreflect.Message, f *schema.Field, path string) {
	s, ok := msg.Get(f.Desc).Message().Interface().(*structpb.Struct)
	if !ok {
		return
	}
	before, values := len(c.problems), 0
	c.bounds(structpb.NewStructValue(s), f.Name, path, 0, &values)
	if len(c.problems) > before {
		return
	}
	config := configFor(msg, f)
	if config == nil {
		return
	}
	where := configName(msg)
	d := newDecoder(false)
	d.message(config, objectOf(s), path, where)
	for _, x := range d.found.List {
		c.add(x.Path, x.Hint, "%s", x.Summary)
	}
	inner := &checker{}
	inner.message(schema.Of(config.Descriptor()), config, path, where)
	for _, p := range inner.problems {
		if !d.hasError(p.Field) {
			c.add(p.Field, p.Remedy, "%s", p.Reason)
		}
	}
}

// bounds checks the limits of a value without a schema. values is the running count of values.
func (c *checker) bounds(v *structpb.Value, name, path string, depth int, values *int) {
	if *values++; *values > MaxNodes {
		if *values == MaxNodes+1 {
			c.add(path, "", "%s contains more than %d values", name, MaxNodes)
		}
		return
	}
	if depth > MaxDepth {
		c.add(path, "", "%s nests deeper than %d", name, MaxDepth)
		return
	}
	switch k := v.GetKind().(type) {
	case *structpb.Value_StringValue:
		c.text(k.StringValue, name, path)
	case *structpb.Value_NumberValue:
		if x := k.NumberValue; x-x != 0 { // not finite
			c.add(path, "", "a number in %s is not finite", name)
		}
	case *structpb.Value_ListValue:
		for i, item := range k.ListValue.GetValues() {
			c.bounds(item, name, fmt.Sprintf("%s[%d]", path, i), depth+1, values)
		}
	case *structpb.Value_StructValue:
		for _, key := range sortedKeys(k.StructValue.GetFields()) {
			if !c.text(key, "a key of "+name, path) {
				continue
			}
			c.bounds(k.StructValue.GetFields()[key], name, join(path, key), depth+1, values)
		}
	case nil:
		c.add(path, "", "a value in %s has no type", name)
	}
}
