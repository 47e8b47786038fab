package resource

import (
	"regexp"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"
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
		{"address_pool", `{"namespaces": ["a"]}`, `{"namespaces": ["a--deleted"]}`},
		{"address_pool", `{"namespaces": ["a--deleted", "ab", "a"]}`, `{"namespaces": ["a--deleted", "ab"]}`},
		{"backup_target", `{"credentials": "a/a"}`, `{"credentials": "a--deleted/a"}`},
		{"storage_pool", `{"namespaces": ["b", "a"]}`, `{"namespaces": ["b", "a--deleted"]}`},
		{"router", `{"peers": ["a", "a/r", "b/a"]}`, `{"peers": ["a", "a--deleted/r", "b/a"]}`},
		{"service_policy", `{"rules": [{"namespace": "a"}, {"job": "a"}]}`, `{"rules": [{"namespace": "a--deleted"}, {"job": "a"}]}`},
		{"admission_webhook", `{"namespaces": ["a"], "skip_namespaces": ["a"]}`, `{"namespaces": ["a"], "skip_namespaces": ["a--deleted"]}`},
		{"address_pool", `{"namespaces": ["b"]}`, ""},
		{"image_policy", `{"namespaces": ["a"]}`, ""},
	} {
		kind, spec := Lookup(c.kind), parse(c.spec)
		got := kind.About().Retire(spec, "a")
		if c.want == "" && got != nil || c.want != "" && !proto.Equal(got, parse(c.want)) || !proto.Equal(spec, parse(c.spec)) {
			t.Errorf("%s %s: got %v, want %s", c.kind, c.spec, got, c.want)
		}
	}
}

// A field that is missing from Trusts would pass to the next namespace of the same name.
func TestKindsDeclareWhomTheyTrust(t *testing.T) {
	suspect := regexp.MustCompile(`(namespaces?|credentials|password|passphrase)$`)
	restrictions := []string{"admission_webhook namespaces", "image_policy namespaces", "sidecar namespaces"}
	for _, kind := range Kinds() {
		info, fields := kind.About(), stringPaths(kind.New().ProtoReflect().Descriptor(), "", 3)
		for _, path := range fields {
			declared := slices.Contains(info.Trusts, path) || slices.Contains(info.Trusts, path+"/")
			if info.Scope == Cluster && suspect.MatchString(path) && !declared && !slices.Contains(restrictions, info.Name+" "+path) {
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
