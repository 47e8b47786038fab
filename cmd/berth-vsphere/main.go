// Command berth-vsphere reads VMs from vSphere for berth vm import, which starts it automatically. It is a separate
// program, because linking govmomi would slow the start of every berth process.
package main

import (
	"fmt"
	"os"

	"golang.org/x/term"

	"github.com/berthd/berth/internal/vm/vsphere"
)

func main() {
	if len(os.Args) > 1 || term.IsTerminal(0) {
		fmt.Fprintln(os.Stderr, "berth-vsphere is started by berth. To import a VM, run: berth vm import vsphere://HOST/DATACENTER/VM")
		os.Exit(2)
	}
	os.Exit(vsphere.Main())
}
