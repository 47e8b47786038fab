package agent

import (
	"github.com/berthd/berth/agent/internal/metal/ramdisk"
	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/nbdfile"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/agent/internal/traffic/udp"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/internal/workload/tasktool"
)

// Helpers are the processes that an agent starts from its own executable, whose main must dispatch them.
var Helpers = []reexec.Process{
	network.StandbyHelper, udp.Helper, extents.Helper, nbdfile.Helper, sharedfs.Helper, tree.Helper, stepd.Helper, tasktool.Helper, ramdisk.Helper,
}
