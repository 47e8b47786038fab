// Command berth-driver-script is a minimal driver plugin. It adds the driver "script", which runs
// shell scripts on the host without isolation. It passes the same drivertest suite as the built-in
// drivers.
package main

import "github.com/berthd/berth/plugins"

func main() { plugins.Serve(newDriver()) }
