// Command storagelab provides the inputs of the storage scripts that run in e2e/cloudlab.
//
//	storagelab images DIR        writes postgres.tar and ledger.img
//	storagelab twin FILE         writes a VM image that keeps its records on two disks
//	storagelab ceph DIR ADDRESS  starts Ceph, prints its monitor and key, and runs until it is signaled
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/testkit/cephtest"
	"github.com/berthd/berth/internal/testkit/testimage"
)

// ledger prints the records on the VM's second disk, and then appends one per sector. A record is a
// number and the ID of the boot, so a successor cannot recreate a lost one.
var ledger = []string{
	`tr -d '\0' </dev/vdb >/found; sed 's/^/found /' /found; n=$(wc -l </found); id=$(cut -c1-8 /proc/sys/kernel/random/boot_id)`,
	`while echo $n $id | dd of=/dev/vdb bs=512 seek=$n conv=sync,fsync status=none; do echo acknowledged $n $id; n=$((n + 1)); sleep 0.5; done`,
}

// twin is like ledger, but writes each record to the second disk and then to the third. It first prints how many each has.
var twin = []string{
	`tr -d '\0' </dev/vdc >/found; sed 's/^/found /' /found; n=$(wc -l </found); id=$(cut -c1-8 /proc/sys/kernel/random/boot_id)`,
	`echo counts $(tr -d '\0' </dev/vdb | wc -l) $n; put() { echo $n $id | dd of=/dev/$1 bs=512 seek=$n conv=sync,fsync status=none; }`,
	`while put vdb && sleep 0.4 && put vdc; do echo acknowledged $n $id; n=$((n + 1)); sleep 0.4; done`,
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "storagelab:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) == 2 && args[0] == "images":
		return writeImages(ctx, args[1])
	case len(args) == 2 && args[0] == "twin":
		g, err := guest.Build(ctx, runtime.GOARCH)
		if err != nil {
			return err
		}
		return g.Disk(ctx, args[1], twin...)
	case len(args) == 3 && args[0] == "ceph":
		return runCeph(ctx, args[1], args[2])
	}
	return errors.New("usage: storagelab images DIR | twin FILE | ceph DIR ADDRESS")
}

func runCeph(ctx context.Context, dir, address string) error {
	c, err := cephtest.Launch(ctx, dir, address)
	if err != nil {
		return err
	}
	defer c.Stop()
	fmt.Println(c.Monitor, c.Key)
	<-ctx.Done()
	return nil
}

func writeImages(ctx context.Context, dir string) error {
	g, err := guest.Build(ctx, runtime.GOARCH)
	if err != nil {
		return err
	}
	if err := g.Disk(ctx, filepath.Join(dir, "ledger.img"), ledger...); err != nil {
		return err
	}
	root, err := debs.Cached(ctx, runtime.GOARCH, strings.Fields(testimage.PostgresPackages)...)
	if err != nil {
		return fmt.Errorf("unpacking the PostgreSQL packages of Debian 12: %w", err)
	}
	return testimage.Command([]string{
		"-o", filepath.Join(dir, "postgres.tar"), "-busybox", "-file", "/=" + root, "-text", "/etc/passwd=postgres:x:999:999::/tmp:/bin/sh\n",
		"-user", "999:999", "-env", "PATH=/usr/lib/postgresql/15/bin:/bin", "-stop-signal", "SIGINT", "postgres",
	}, io.Discard)
}
