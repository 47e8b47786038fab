package quickstart

import (
	"strings"
	"testing"

	"github.com/berthd/berth/internal/workload/slurm"
)

func TestOnlyCommandsAreAffected(t *testing.T) {
	want := map[string]bool{
		"berth ps": true, "/usr/bin/berth job run agent": true,
		"": false, "/srun/berth": false, "berth agent -dev": false, "berth -n a server": false, "berth-shim ps": false,
	}
	for _, name := range slurm.Commands {
		want[name], want["/usr/local/bin/"+name+" -h"] = true, true
	}
	for line, affected := range want {
		if isCommand(strings.Fields(line)) != affected {
			t.Errorf("isCommand(%q) = %t", line, !affected)
		}
	}
}
