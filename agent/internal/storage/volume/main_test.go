package volume

import (
	"testing"

	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/nbdfile"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/internal/lib/reexec"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(extents.Helper, nbdfile.Helper, sharedfs.Helper)
	m.Run()
}
