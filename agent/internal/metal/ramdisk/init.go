// Package ramdisk is the program that runs on a netbooted machine. It loads drivers, gets an
// address, inspects the hardware and runs the conductor's orders (package order).
//
// The ramdisk's /init is berthd, which runs Helper when the
// kernel starts it. Everything that it does is logged to the console, which the conductor records.
package ramdisk

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/metal/disk"
	"github.com/berthd/berth/agent/internal/metal/modules"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/reexec"
)

// Paths in the ramdisk.
const (
	InitPath = "/init"
	// ModprobePath is a link to InitPath, for drivers that ask the kernel for other modules.
	ModprobePath = "/sbin/modprobe"
	BusyboxPath  = "/bin/busybox"
)

const (
	scanInterval = 500 * time.Millisecond
	// settleTime is how long drivers and disks must stay unchanged before the machine is
	// inspected.
	settleTime = 2 * time.Second
)

// Helper is the ramdisk's init and modprobe.
var Helper = reexec.Process{Match: inRamdisk, Main: runInit}

func inRamdisk(args []string) bool {
	if args[0] != InitPath && args[0] != ModprobePath {
		return false
	}
	_, err := modules.Open()
	return err == nil
}

func runInit(args []string) int {
	loader, err := modules.Open()
	if err != nil {
		return 1
	}
	if args[0] == ModprobePath {
		if loader.Load(args[len(args)-1]) != nil {
			return 1
		}
		return 0
	}
	log := slog.New(slog.NewTextHandler(consoleWriter{}, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
	log.Error("stopped", "err", boot(context.Background(), loader, log))
	for { // the kernel panics if init exits, which would scroll the reason off the console
		time.Sleep(time.Hour)
	}
}

// consoleWriter writes prefixed log lines to the console.
type consoleWriter struct{}

func (consoleWriter) Write(p []byte) (int, error) {
	_, err := os.Stdout.Write(append([]byte("berth ramdisk: "), p...))
	return len(p), err
}

// withoutTime drops timestamps, because the machine's clock is not set.
func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

func boot(ctx context.Context, loader *modules.Loader, log *slog.Logger) error {
	log.Info("starting")
	for _, m := range [][2]string{{"proc", "/proc"}, {"sysfs", "/sys"}, {"devtmpfs", "/dev"}} {
		if err := unix.Mount(m[0], m[1], m[0], 0, ""); err != nil {
			return fmt.Errorf("mounting %s: %w", m[1], err)
		}
	}
	cmdline, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return err
	}
	params, err := order.ParseCmdline(string(cmdline))
	if err != nil {
		return fmt.Errorf("invalid kernel command line: %w", err)
	}
	settled := make(chan struct{})
	go watchHardware(loader, settled, log)
	neighbors := &neighbors{}
	go neighbors.listen(log)
	configured := make(chan struct{})
	if params.Address != "" {
		go setAddress(ctx, params, configured, log)
	} else {
		go maintainAddress(ctx, params.MAC, configured, log)
	}
	<-configured
	<-settled
	m := &machine{root: "/", executable: InitPath, neighbors: neighbors, flags: ethtool{}, log: log, diskWait: time.Minute}
	m.hello = inspect(ctx, "/", params, neighbors.list())
	return m.serve(ctx, newClient(params))
}

// watchHardware loads drivers and brings interfaces up as devices appear. It closes settled once
// the hardware has stopped changing.
func watchHardware(loader *modules.Loader, settled chan<- struct{}, log *slog.Logger) {
	var disks []disk.Found
	interval := scanInterval
	for changed := time.Now(); ; time.Sleep(interval) {
		loaded, err := loader.LoadForDevices("/")
		if err != nil {
			log.Warn("a driver did not load", "err", err)
		}
		raiseLinks()
		current := disk.Scan("/")
		if loaded || !slices.EqualFunc(disks, current, func(a, b disk.Found) bool { return a.Disk == b.Disk }) {
			disks, changed = current, time.Now()
		}
		if settled != nil && time.Since(changed) >= settleTime {
			close(settled)
			settled, interval = nil, 10*scanInterval
		}
	}
}
