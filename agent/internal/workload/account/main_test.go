package account

import (
	"testing"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(stepd.Helper)
	m.Run()
}
