// Metallab emulates a bare-metal server for the demo and the end-to-end tests: a QEMU machine that
// netboots, behind OpenIPMI's ipmi_sim or a Redfish BMC. Run it as root in a network namespace.
//
//	metallab packages ARCH         print the directory with Debian's kernel and boot loaders
//	metallab network               create the bridge "metal" with the address 10.77.0.1/24
//	metallab run [FLAGS] DIR       run a machine until SIGINT or SIGTERM
//	metallab chassis DIR ARGS...   control the machine as its BMC does: get power, set boot pxe, ...
//
// Only `packages` needs a network: it downloads into the user's cache and installs nothing,
// because the openipmi package would start a service. DIR holds the disks, the serial output
// (console) and, once the machine is ready, the BMC's address (bmc). The BMC's user is admin, with
// password secret. While DIR has a file named overheated, the Redfish BMC reports a critical sensor.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"

	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/testkit/bmcsim"
)

const (
	bridge   = "metal"
	username = "admin"
	password = "secret"
	// mediaFile is the virtual CD of the Redfish BMC.
	mediaFile = "media.iso"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := dispatch(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "metallab:", err)
		os.Exit(1)
	}
}

func dispatch(ctx context.Context, args []string) error {
	switch {
	case len(args) == 2 && args[0] == "packages":
		if _, err := openIPMI(ctx); err != nil {
			return err
		}
		dir, err := debs.Cached(ctx, args[1], debs.BootPackages(args[1])...)
		fmt.Println(dir)
		return err
	case len(args) == 1 && args[0] == "network":
		// The veth pair keeps the bridge's carrier up while all machines are off.
		return ip("link set lo up", "link add "+bridge+" address 52:54:00:77:00:00 up type bridge mcast_snooping 0",
			"link add carrier0 up master "+bridge+" type veth peer name carrier1", "link set carrier1 arp off up", "address add 10.77.0.1/24 dev "+bridge)
	case len(args) > 1 && args[0] == "run":
		return run(ctx, args[1:])
	case len(args) > 2 && args[0] == "chassis":
		return callChassis(args[1], args[2:])
	}
	return errors.New("usage: metallab packages ARCH | network | run [FLAGS] DIR | chassis DIR ARGS")
}

func openIPMI(ctx context.Context) (string, error) {
	return debs.Cached(ctx, runtime.GOARCH, "openipmi", "libopenipmi0", "libpopt0")
}

func ip(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin, cmd.Stderr = strings.NewReader(strings.Join(commands, "\n")+"\n"), os.Stderr
	return cmd.Run()
}

func run(ctx context.Context, args []string) (err error) {
	m := &machine{}
	f := flag.NewFlagSet("run", flag.ContinueOnError)
	redfish := f.Bool("redfish", false, "use a Redfish BMC instead of ipmi_sim")
	f.StringVar(&m.arch, "arch", "amd64", "amd64 or arm64")
	f.BoolVar(&m.uefi, "uefi", false, "use UEFI firmware, as arm64 always does")
	f.IntVar(&m.number, "number", 1, "`N` in the MAC address 52:54:00:77:00:NN, from 1 to 99")
	f.IntVar(&m.memory, "memory", 768, "memory in `MiB`")
	f.Func("disk", "add a disk, as `SERIAL:MiB[:written MiB/s]`; the first is bootable", m.addDisk)
	if err := f.Parse(args); err != nil {
		return err
	}
	if m.dir, err = filepath.Abs(f.Arg(0)); err != nil {
		return err
	}
	if err := m.create(); err != nil {
		return err
	}
	defer m.destroy()
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer cancel()
	tasks.Go(func() { announce(ctx, m.tap(), m.number) })
	c, err := serveChassis(m)
	if err != nil {
		return err
	}
	defer c.Close()
	if !*redfish {
		return runIPMISim(ctx, m)
	}
	b, err := bmcsim.Start(bmcsim.Config{
		Machine: m, Username: username, Password: password, ConsoleInput: keyboard{m}, MediaFile: m.path(mediaFile),
		Overheated: func() bool { _, err := os.Stat(m.path("overheated")); return err == nil },
	})
	if err != nil {
		return err
	}
	defer b.Close()
	m.attach(b)
	if err := m.ready(b.Redfish()); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
