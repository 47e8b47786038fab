// Init is the ramdisk without the rest of berthd. Tests use it for a foreign architecture, because
// it cross-compiles much faster. A machine that it installs cannot join the cluster.
package main

import (
	"github.com/berthd/berth/agent/internal/metal/ramdisk"
	"github.com/berthd/berth/internal/lib/reexec"
)

func main() { reexec.Dispatch(ramdisk.Helper) }
