package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/vm/vmimport"
)

func TestReadImportMap(t *testing.T) {
	path := filepath.Join(t.TempDir(), "map.hcl")
	for text, want := range map[string]string{
		"networks = { \"VM Network\" = \"lan\" }\r\ndatastores = { DS1 = \"fast\" }": "map[vm network:lan] map[ds1:fast] map[] <nil>",

		`network = { a = "b" }`: "unknown map", `networks = { a = 1 }`: "map.hcl:1", `networks = { a = b }`: "must have the form", `networks = "a"`: "map.hcl:1",
		`addresses = { a = "10.0.0.5/24" }`: "invalid IP address", `networks {}`: "map.hcl:1",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		var m vmimport.Mapping
		err := readImportMap(&m, path)
		if got := fmt.Sprint(m.Networks, m.Datastores, m.Addresses, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", text, got, want)
		}
	}
}
