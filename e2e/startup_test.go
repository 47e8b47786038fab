package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

// Every command, such as a polling squeue, pays for the initialization of every package of the client.
func TestInitializationIsSmall(t *testing.T) {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	const maxAllocations = 15_000
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", filepath.Join(bin, "berth"), "-version")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	total := 0
	for _, m := range regexp.MustCompile(`(?m)^init github.com/berthd/.* (\d+) allocs$`).FindAllStringSubmatch(string(out), -1) {
		n, _ := strconv.Atoi(m[1])
		if total += n; n > maxAllocations/100 {
			t.Log(m[0])
		}
	}
	if total == 0 || total > maxAllocations {
		t.Errorf("Berth's packages allocate %d objects at the start, want 1 to %d; use sync.OnceValue", total, maxAllocations)
	}
}
