// Command checkfiles writes the guest and the container image of berth cluster check: checkfiles ARCH DIR.
// See package internal/fleet/checkfiles.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/fleet/checkfiles"
	"github.com/berthd/berth/internal/testkit/testimage"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: checkfiles ARCH DIR")
		os.Exit(64)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := write(ctx, os.Args[1], os.Args[2])
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "checkfiles:", err)
		os.Exit(1)
	}
}

func write(ctx context.Context, arch, dir string) error {
	g, err := guest.Build(ctx, arch)
	if err != nil {
		return err
	}
	notice, err := g.Notice()
	if err != nil {
		return err
	}
	// The agent copies the program into the container, so the image needs no other content.
	image, err := testimage.Spec{Arch: arch, Text: map[string]string{"/README": "The image of berth cluster check.\n"}}.Build()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return errors.Join(
		testimage.WriteArchive(filepath.Join(dir, checkfiles.Image), image), os.WriteFile(filepath.Join(dir, "copyright"), notice, 0o644),
		copyFile(g.Initrd, filepath.Join(dir, checkfiles.Initrd)), copyFile(g.Kernel, filepath.Join(dir, checkfiles.Kernel)))
}

func copyFile(from, to string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o644)
}
