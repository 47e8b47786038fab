package daemon

import (
	"slices"
	"testing"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/qemu/accel"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/server"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(slices.Concat(agent.Helpers, server.Helpers, []reexec.Process{shim.Helper, container.Helper, lease.Helper, accel.Helper})...)
	m.Run()
}
