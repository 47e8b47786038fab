// Berth-shim is what runs beside each task of the exec driver, as a program of its own: package
// shim and package logcopy. `make build` puts it inside berth, which has it executed from there: it
// starts in half the time that the whole binary takes. See docs/adr/0018-shim-inside.md.
package main

import (
	"os"

	_ "github.com/berthd/berth/drivers/exec/shim"        // its init does the work, and does not return
	_ "github.com/berthd/berth/drivers/internal/logcopy" // likewise, for a container's logs
)

func main() {
	_, _ = os.Stderr.WriteString("berth-shim is started by an agent, beside a task\n")
	os.Exit(2)
}
