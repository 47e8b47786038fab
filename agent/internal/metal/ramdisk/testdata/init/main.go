// Init is the ramdisk without the rest of berth. Tests use it for a foreign architecture, because
// it cross-compiles much faster. A machine that it installs cannot join the cluster.
package main

import _ "github.com/berthd/berth/agent/internal/metal/ramdisk" // its init function takes over

func main() {}
