package packs

import (
	"bytes"
	"regexp"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/packs/pack"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOnlyNewInstallationsSwitchToTLS(t *testing.T) {
	tlsDefault := regexp.MustCompile(`variable "tls" \{[^}]*\}`)
	for _, name := range []string{"function", "java-app", "monitoring"} {
		current, err := pack.Builtin(name)
		if err != nil {
			t.Fatal(err)
		}
		var files []*berthv1.PackFile
		for _, f := range current.Files() {
			f = proto.CloneOf(f)
			f.Data = tlsDefault.ReplaceAllFunc(f.GetData(), func(block []byte) []byte { return bytes.Replace(block, []byte("true"), []byte("false"), 1) })
			files = append(files, f)
		}
		earlier, err := pack.New(files)
		if err != nil {
			t.Fatal(err)
		}
		for want, values := range map[string][]map[string]string{
			"true":  {nil, keepPlainHTTP(current, nil), keepPlainHTTP(earlier, map[string]string{"tls": "true"})},
			"false": {keepPlainHTTP(earlier, nil)},
		} {
			for _, stored := range values {
				if r, err := current.Describe(pack.Input{Stored: stored}); err != nil || r.Effective["tls"] != want {
					t.Errorf("%s with %v: want tls = %s (error: %v)", name, stored, want, err)
				}
			}
		}
	}
}
