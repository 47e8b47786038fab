package access

import (
	"testing"

	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/nbdfile"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/workload/tasktool"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(extents.Helper, nbdfile.Helper, sharedfs.Helper, tasktool.Helper)
	m.Run()
}
