// Command guest writes a disk image with a tiny Linux that prints a greeting on its console and
// runs shell commands: guest FILE [COMMAND...]. With -debian, it builds the Debian image for make
// test-guests, which takes minutes, and prints its path. See package drivers/qemu/guest.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"

	"github.com/berthd/berth/drivers/qemu/guest"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: guest FILE [COMMAND...]  or  guest -debian")
		os.Exit(64)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if os.Args[1] == "-debian" {
		path, err := guest.BuildDebian(ctx)
		if err != nil {
			fmt.Fprintln(os.Stderr, "guest:", err)
			os.Exit(1)
		}
		fmt.Println(path)
		return
	}
	if err := write(ctx, os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "guest:", err)
		os.Exit(1)
	}
}

func write(ctx context.Context, path string, commands []string) error {
	g, err := guest.Build(ctx, runtime.GOARCH)
	if err != nil {
		return err
	}
	return g.Disk(ctx, path, commands...)
}
