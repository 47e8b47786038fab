package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestMisplacedContainerKeys(t *testing.T) {
	const job = "job \"j\" {\ngroup \"g\" {\ntask \"t\" {\ndriver = \"container\"\nconfig {\nimage = \"a\"\n%s = \"x\"\n}\n}\n}\n}\n"
	for key, remedy := range misplacedKeys["ContainerConfig"] {
		_, err := Parse(fmt.Appendf(nil, job, key), Options{Filename: "j.hcl"})
		if err == nil || !strings.Contains(err.Error(), remedy) {
			t.Errorf("%s: got %v, want %q", key, err, remedy)
		}
	}
}
