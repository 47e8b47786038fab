package sharedfs

import (
	"testing"

	"github.com/berthd/berth/internal/lib/reexec"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(Helper)
	m.Run()
}
