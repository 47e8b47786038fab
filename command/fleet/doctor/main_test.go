package doctor

import (
	"testing"

	"github.com/berthd/berth/drivers/qemu/accel"
	"github.com/berthd/berth/internal/lib/reexec"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(accel.Helper)
	m.Run()
}
