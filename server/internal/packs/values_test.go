package packs

import (
	"bytes"
	"regexp"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/packs/pack"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withDefault returns a built-in pack, and the same with another default for a variable.
func withDefault(t *testing.T, name, variable, now, before string) (current, earlier *pack.Pack) {
	t.Helper()
	current, err := pack.Builtin(name)
	if err != nil {
		t.Fatal(err)
	}
	declaration := regexp.MustCompile(`variable "` + variable + `" \{[^}]*\}`)
	var files []*berthv1.PackFile
	for _, f := range current.Files() {
		f = proto.CloneOf(f)
		f.Data = declaration.ReplaceAllFunc(f.GetData(), func(block []byte) []byte { return bytes.Replace(block, []byte(now), []byte(before), 1) })
		files = append(files, f)
	}
	if earlier, err = pack.New(files); err != nil {
		t.Fatal(err)
	}
	return current, earlier
}

func TestOnlyNewInstallationsUseTheDefaultPool(t *testing.T) {
	current, earlier := withDefault(t, "postgresql", "pool", `""`, `"local"`)
	for want, stored := range map[string]map[string]string{
		`""`:      keepEarlierDefaults(current, nil),
		`"local"`: keepEarlierDefaults(earlier, nil),
		`"nas"`:   keepEarlierDefaults(earlier, map[string]string{"pool": `"nas"`}),
	} {
		r, err := current.Describe(pack.Input{Stored: stored})
		if err != nil {
			t.Fatal(err)
		}
		if got := r.Effective["pool"]; got != want {
			t.Errorf("with %v: pool = %s, want %s", stored, got, want)
		}
	}
}

func TestImmutableValueOutlivesItsDefault(t *testing.T) {
	current, err := pack.Builtin("activemq")
	if err != nil {
		t.Fatal(err)
	}
	installed := map[string]string{"pool": `"local"`}
	for name, tc := range map[string]struct {
		in      pack.Input
		unset   []string
		refused bool
	}{
		"omitted": {},
		"set":     {in: pack.Input{Values: map[string]string{"pool": "nas"}}, refused: true},
		"unset":   {unset: []string{"pool"}, refused: true},
	} {
		r, err := describeKeepingImmutable(current, &tc.in, installed, tc.unset)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkImmutable(r, installed); (err != nil) != tc.refused {
			t.Errorf("%s: pool = %s, with the error %v", name, r.Effective["pool"], err)
		}
	}
}

func TestOnlyNewInstallationsSwitchToTLS(t *testing.T) {
	for _, name := range []string{"function", "java-app", "monitoring"} {
		current, earlier := withDefault(t, name, "tls", "true", "false")
		for want, values := range map[string][]map[string]string{
			"true":  {nil, keepEarlierDefaults(current, nil), keepEarlierDefaults(earlier, map[string]string{"tls": "true"})},
			"false": {keepEarlierDefaults(earlier, nil)},
		} {
			for _, stored := range values {
				if r, err := current.Describe(pack.Input{Stored: stored}); err != nil || r.Effective["tls"] != want {
					t.Errorf("%s with %v: want tls = %s (error: %v)", name, stored, want, err)
				}
			}
		}
	}
}
