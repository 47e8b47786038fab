package kinds

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
)

func TestRetire(t *testing.T) {
	parse := func(text string) *structpb.Struct {
		s := &structpb.Struct{}
		if err := s.UnmarshalJSON([]byte(text)); err != nil {
			t.Fatal(err)
		}
		return s
	}
	for _, c := range []struct{ kind, spec, want string }{
		{"address_pool", `{"namespaces": ["a"]}`, `{"namespaces": ["a.deleted"]}`},
		{"address_pool", `{"namespaces": ["a.deleted", "ab", "a"]}`, `{"namespaces": ["a.deleted", "ab"]}`},
		{"backup_target", `{"credentials": "a/a"}`, `{"credentials": "a.deleted/a"}`},
		{"storage_pool", `{"namespaces": ["b", "a"]}`, `{"namespaces": ["b", "a.deleted"]}`},
		{"router", `{"peers": ["a", "a/r", "b/a"]}`, `{"peers": ["a", "a.deleted/r", "b/a"]}`},
		{"service_policy", `{"rules": [{"namespace": "a"}, {"job": "a"}]}`, `{"rules": [{"namespace": "a.deleted"}, {"job": "a"}]}`},
		{"admission_webhook", `{"namespaces": ["a"], "skip_namespaces": ["a"]}`, `{"namespaces": ["a"], "skip_namespaces": ["a.deleted"]}`},
		{"address_pool", `{"namespaces": ["b"]}`, ""},
		{"address_pool", `{"namespaces": ["a--deleted"]}`, ""},
		{"image_policy", `{"namespaces": ["a"]}`, ""},
	} {
		kind, spec := resource.Lookup(c.kind), parse(c.spec)
		got := kind.About().Retire(spec, "a")
		if c.want == "" && got != nil || c.want != "" && !proto.Equal(got, parse(c.want)) || !proto.Equal(spec, parse(c.spec)) {
			t.Errorf("%s %s: got %v, want %s", c.kind, c.spec, got, c.want)
		}
	}
}

// An export contains retired names, and must still apply.
func TestRetiredSpecsStayValid(t *testing.T) {
	// additions complete the examples in which a field of Trusts needs other fields.
	additions := map[string]string{
		"acme_issuer domains.credentials/":     `{"domains": [{"name": "example.com", "namespaces": ["b"], "hook": "https://example.com"}]}`,
		"acme_issuer domains.namespaces":       `{"domains": [{"name": "example.com", "namespaces": ["b"], "hook": "https://example.com"}]}`,
		"bgp subnets.namespace":                `{"subnets": [{"within": "203.0.113.0/24"}]}`,
		"ovn external.credentials/":            `{"external": {"northbound": ["ssl:db:6641"]}}`,
		"remediation rules.steps.credentials/": `{"rules": [{"conditions": ["x"], "steps": [{"action": "webhook", "url": "https://example.com"}]}]}`,
		"storage_pool csi.plugin/":             `{"rbd": null, "csi": {}}`,
	}
	for _, kind := range resource.Kinds() {
		for _, trust := range kind.About().Trusts {
			for _, namespace := range []string{"a", strings.Repeat("a", 64)} {
				name, fields := kind.About().Name+" "+trust, kind.Describe().GetExample().AsMap()
				if err := json.Unmarshal([]byte(cmp.Or(additions[name], "{}")), &fields); err != nil {
					t.Fatal(err)
				}
				example, err := structpb.NewStruct(fields)
				if err != nil {
					t.Fatal(err)
				}
				spec, value := kind.New(), namespace
				if err := resource.Decode(example, spec); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				path, qualified := strings.CutSuffix(trust, "/")
				if qualified {
					value += "/x"
				}
				setString(spec.ProtoReflect(), strings.Split(path, "."), value)
				retired, next := kind.About().Retire(resource.Encode(spec), namespace), kind.New()
				if err := resource.Decode(retired, next); retired == nil || err != nil {
					t.Fatalf("%s: retired to %v: %v", name, retired, err)
				}
				if _, err := kind.Check(next); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
	}
}

// setString sets or appends the string at a path. It follows the first item of a list of messages.
func setString(m protoreflect.Message, path []string, value string) {
	switch f := m.Descriptor().Fields().ByTextName(path[0]); {
	case len(path) > 1 && f.IsList():
		setString(m.Get(f).List().Get(0).Message(), path[1:], value)
	case len(path) > 1:
		setString(m.Mutable(f).Message(), path[1:], value)
	case f.IsList():
		m.Mutable(f).List().Append(protoreflect.ValueOfString(value))
	default:
		m.Set(f, protoreflect.ValueOfString(value))
	}
}

// A field that is missing from Trusts would pass to the next namespace of the same name.
func TestKindsDeclareWhomTheyTrust(t *testing.T) {
	suspect := regexp.MustCompile(`(namespaces?|credentials|password|passphrase)$`)
	restrictions := []string{"admission_webhook namespaces", "image_policy namespaces", "sidecar namespaces"}
	for _, kind := range resource.Kinds() {
		info, fields := kind.About(), stringPaths(kind.New().ProtoReflect().Descriptor(), "", 3)
		for _, path := range fields {
			declared := slices.Contains(info.Trusts, path) || slices.Contains(info.Trusts, path+"/")
			if info.Scope == resource.Cluster && suspect.MatchString(path) && !declared && !slices.Contains(restrictions, info.Name+" "+path) {
				t.Errorf("%s: %s seems to name a namespace, but is not in Trusts", info.Name, path)
			}
		}
		for _, path := range info.Trusts {
			if !slices.ContainsFunc(fields, func(field string) bool { return path == field || path == field+"/" }) {
				t.Errorf("%s: Trusts has the unknown field %s", info.Name, path)
			}
		}
	}
}

func stringPaths(m protoreflect.MessageDescriptor, prefix string, depth int) (paths []string) {
	for i := range m.Fields().Len() {
		switch f := m.Fields().Get(i); {
		case f.Kind() == protoreflect.StringKind:
			paths = append(paths, prefix+string(f.Name()))
		case f.Message() != nil && depth > 1:
			paths = append(paths, stringPaths(f.Message(), prefix+string(f.Name())+".", depth-1)...)
		}
	}
	return paths
}
