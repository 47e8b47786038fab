package interactive

import (
	"testing"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/workload/tasktool"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(tasktool.Helper)
	m.Run()
}
