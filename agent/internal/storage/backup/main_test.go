package backup

import (
	"testing"

	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/internal/lib/reexec"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(extents.Helper)
	m.Run()
}
