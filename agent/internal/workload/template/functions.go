package template

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stepName is the function that insertSteps adds to loops and template calls.
const stepName = "_step"

// renderState is the state of one rendering.
type renderState struct {
	in               Input
	topics           map[string]*berthv1.Topic
	missing, unknown []string
	readsVariable    bool
	steps            int
	deadline         time.Time
}

// step enforces the limits on steps and time. It renders as an empty string.
func (r *renderState) step() (string, error) {
	if r.steps++; r.steps > maxSteps {
		return "", limitError(fmt.Sprintf("the template exceeds %d loop iterations", maxSteps))
	}
	if time.Now().After(r.deadline) {
		return "", limitError(fmt.Sprintf("rendering takes longer than %s", maxTime))
	}
	return "", nil
}

// functions returns berthv1.TemplateFunctions, step, and bounded replacements for the
// text/template built-ins that can amplify their input.
func (r *renderState) functions() template.FuncMap {
	return template.FuncMap{
		stepName:     r.step,
		"service":    func(name string, tags ...string) (any, error) { return r.service(name, tags, true) },
		"tryService": func(name string, tags ...string) (any, error) { return r.service(name, tags, false) },
		"var":        func(name string) (map[string]string, error) { return r.variable(name, true) },
		"tryVar":     func(name string) (map[string]string, error) { return r.variable(name, false) },
		"api":        r.api,
		"env":        func(name string) string { return r.in.Env[name] },

		"join": join, "split": split, "replace": replace, "indent": indent,
		"trim": strings.TrimSpace, "lower": strings.ToLower, "upper": strings.ToUpper,
		"contains":  func(part, s string) bool { return strings.Contains(s, part) },
		"hasPrefix": func(part, s string) bool { return strings.HasPrefix(s, part) },
		"hasSuffix": func(part, s string) bool { return strings.HasSuffix(s, part) },
		"default":   orElse,
		"add":       func(a, b int) int { return a + b },
		"sub":       func(a, b int) int { return a - b },
		"mul":       func(a, b int) int { return a * b },
		"quote":     func(s string) (string, error) { return checkLength(strconv.Quote(s)) },
		"base64Encode": func(s string) (string, error) {
			return checkLength(base64.StdEncoding.EncodeToString([]byte(s)))
		},
		"base64Decode": func(s string) (string, error) {
			b, err := base64.StdEncoding.DecodeString(s)
			return string(b), err
		},
		"toJSON": toJSON, "parseJSON": parseJSON, "keys": keys, "sorted": sorted,
		"first": func(list any) (any, error) { return at(list, 0) },
		"last":  func(list any) (any, error) { return at(list, -1) },

		"print": func(args ...any) (string, error) { return boundedPrint(fmt.Sprint, 0, args) },
		"println": func(args ...any) (string, error) {
			return boundedPrint(fmt.Sprintln, len(args), args)
		},
		"printf":   printf,
		"html":     func(args ...any) (string, error) { return printEscaped(html.EscapeString, args) },
		"js":       func(args ...any) (string, error) { return printEscaped(template.JSEscapeString, args) },
		"urlquery": func(args ...any) (string, error) { return printEscaped(url.QueryEscape, args) },
	}
}

// lookup returns a topic's data and records the dependency.
func (r *renderState) lookup(topic *berthv1.Topic, description string) (*berthv1.Known, bool) {
	r.topics[topic.Key()] = topic
	k := r.in.Know(topic)
	if k == nil {
		r.recordMissing(&r.unknown, description)
	}
	return k, k != nil
}

func (r *renderState) recordMissing(list *[]string, description string) {
	if !slices.Contains(*list, description) && len(*list) < 20 {
		*list = append(*list, description)
	}
}

// service returns the ready instances that have all the tags, sorted by job, group, index and ID.
func (r *renderState) service(name string, tags []string, required bool) ([]map[string]any, error) {
	description := fmt.Sprintf("service %q", name)
	k, ok := r.lookup(berthv1.ServiceTopic(r.in.Namespace, name), description)
	if !ok {
		return nil, nil
	}
	var ready []*berthv1.ServiceInstance
	for _, i := range k.GetInstances() {
		matches := i.GetReady()
		for _, tag := range tags {
			matches = matches && slices.Contains(i.GetTags(), tag)
		}
		if matches {
			ready = append(ready, i)
		}
	}
	if len(ready) == 0 && required {
		r.recordMissing(&r.missing, description+" (it has no ready instance)")
	}
	slices.SortFunc(ready, func(a, b *berthv1.ServiceInstance) int {
		return cmp.Or(strings.Compare(a.GetJob(), b.GetJob()), strings.Compare(a.GetGroup(), b.GetGroup()),
			cmp.Compare(a.GetIndex(), b.GetIndex()), strings.Compare(a.GetAllocId(), b.GetAllocId()))
	})
	list := make([]map[string]any, 0, len(ready))
	for _, i := range ready {
		list = append(list, map[string]any{
			"address": i.GetAddress(), "port": int(i.GetPort()), "tags": i.GetTags(), "meta": i.GetMeta(),
			"alloc": i.GetAllocId(), "job": i.GetJob(), "group": i.GetGroup(), "index": int(i.GetIndex()), "node": i.GetNodeName(),
		})
	}
	return list, nil
}

func (r *renderState) variable(name string, required bool) (map[string]string, error) {
	if berthv1.IsGeneratedVariable(name) {
		return nil, fmt.Errorf("invalid variable name %.140q", name)
	}
	description := fmt.Sprintf("variable %q", name)
	r.readsVariable = true
	k, ok := r.lookup(berthv1.VariableTopic(r.in.Namespace, name), description)
	if ok && k.GetVariable() == nil && required {
		r.recordMissing(&r.missing, description)
	}
	items := k.GetVariable().GetItems()
	if items == nil {
		items = map[string]string{}
	}
	return items, nil
}

// checkLength rejects strings that exceed the output limit.
func checkLength(s string) (string, error) {
	if len(s) > maxText {
		return "", errTooLong
	}
	return s, nil
}

// toStrings converts any list to a list of strings.
func toStrings(list any) ([]string, error) {
	v := reflect.ValueOf(list)
	if !v.IsValid() {
		return nil, nil
	}
	if v.Kind() != reflect.Slice {
		return nil, fmt.Errorf("%T is not a list", list)
	}
	out, size := make([]string, v.Len()), 0
	for i := range out {
		out[i] = fmt.Sprint(v.Index(i).Interface())
		if size += len(out[i]); size > maxText {
			return nil, errTooLong
		}
	}
	return out, nil
}

func join(separator string, list any) (string, error) {
	all, err := toStrings(list)
	if err != nil || len(all)*len(separator) > maxText {
		return "", errOr(err, errTooLong)
	}
	return checkLength(strings.Join(all, separator))
}

func errOr(err, fallback error) error {
	if err != nil {
		return err
	}
	return fallback
}

func split(separator, s string) []string { return strings.SplitN(s, separator, 100_000) }

func replace(old, with, s string) (string, error) {
	if len(s)+strings.Count(s, old)*len(with) > maxText {
		return "", errTooLong
	}
	return strings.ReplaceAll(s, old, with), nil
}

func indent(n int, s string) (string, error) {
	if n < 0 || n > 1000 {
		return "", fmt.Errorf("the indent must be between 0 and 1000")
	}
	pad := strings.Repeat(" ", n)
	s, err := replace("\n", "\n"+pad, s)
	return pad + s, err
}

// orElse returns value, or fallback if value is empty.
func orElse(fallback, value any) any {
	if truth, ok := template.IsTrue(value); !ok || !truth {
		return fallback
	}
	return value
}

func toJSON(v any) (string, error) {
	b, err := json.Marshal(v)
	if err != nil {
		return "", err
	}
	return checkLength(string(b))
}

func parseJSON(s string) (v any, err error) {
	d := json.NewDecoder(bytes.NewReader([]byte(s)))
	return v, d.Decode(&v)
}

func keys(m any) ([]string, error) {
	v := reflect.ValueOf(m)
	if v.Kind() != reflect.Map || v.Type().Key().Kind() != reflect.String {
		return nil, fmt.Errorf("%T has no keys", m)
	}
	var all []string
	for _, k := range v.MapKeys() {
		all = append(all, k.String())
	}
	slices.Sort(all)
	return all, nil
}

func sorted(list any) ([]string, error) {
	all, err := toStrings(list)
	slices.Sort(all)
	return all, err
}

// at returns the first or last element of a list, or nil if it is empty.
func at(list any, i int) (any, error) {
	v := reflect.ValueOf(list)
	if v.Kind() != reflect.Slice {
		return nil, fmt.Errorf("%T is not a list", list)
	}
	if v.Len() == 0 {
		return nil, nil
	}
	return v.Index((i + v.Len()) % v.Len()).Interface(), nil
}

// boundedPrint formats arguments unless their total size exceeds the limit.
func boundedPrint(sprint func(...any) string, overhead int, args []any) (string, error) {
	size := overhead
	for _, a := range args {
		if s, ok := a.(string); ok {
			size += len(s)
		}
	}
	if size > maxText {
		return "", errTooLong
	}
	return checkLength(sprint(args...))
}

// printf rejects formats that would greatly amplify their input.
func printf(format string, args ...any) (string, error) {
	longest := 100
	for _, a := range args {
		longest = max(longest, len(fmt.Sprint(a)))
	}
	digits := 0
	for _, c := range format {
		if digits++; c < '0' || c > '9' {
			digits = 0
		}
		if c == '*' || digits > 3 {
			return "", fmt.Errorf("the width must be at most 999")
		}
	}
	if len(format)+strings.Count(format, "%")*(longest*4+1000) > 16*maxText {
		return "", errTooLong
	}
	return checkLength(fmt.Sprintf(format, args...))
}

func printEscaped(escape func(string) string, args []any) (string, error) {
	s, err := boundedPrint(fmt.Sprint, 0, args)
	if err != nil {
		return "", err
	}
	return checkLength(escape(s))
}
