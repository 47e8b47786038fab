package rbd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

const (
	kernelDevices = "/sys/bus/rbd/devices"
	// mappingFile, in Use.Dir, records that the kernel may have mapped the image. It holds the device's
	// path once that is known.
	mappingFile = "rbd-mapping"
)

// Attach implements storage.Backend.
func (b *Backend) Attach(ctx context.Context, img storage.Image, use storage.Use) (storage.Device, error) {
	if use.Exclusive && img.Stage == "" {
		if err := b.breakLocks(ctx, img); err != nil {
			return storage.Device{}, err
		}
		if err := b.finishRevert(ctx, img); err != nil {
			return storage.Device{}, err
		}
	}
	client := b.pool.Spec.GetRbd().GetClient()
	// A reader uses QEMU in any case, and a node could not tell its read-only mappings apart.
	if !use.VM && !use.ReadOnly && client != "userspace" {
		device, err := b.mapImage(ctx, img, use)
		if err == nil || client == "kernel" || ctx.Err() != nil {
			return device, err
		}
		if err := b.Detach(ctx, img, use); err != nil {
			return storage.Device{}, err
		}
		b.pool.Log.Debug("using the userspace RBD client", "reason", err)
	}
	options := map[string]any{"driver": "rbd", "pool": b.cephPool, "image": b.name(img), "user": b.user, "server": b.servers}
	if use.Snapshot.Name != "" {
		options["snapshot"] = use.Snapshot.Name
	}
	if !use.VM { // an export may zero a range by discarding it; see package stack
		conf := filepath.Join(use.Dir, "ceph.conf")
		if err := os.WriteFile(conf, []byte("[client]\nrbd_skip_partial_discard = false\n"), 0o600); err != nil {
			return storage.Device{}, err
		}
		options["conf"] = conf
	}
	if len(b.key) == 0 {
		return storage.Device{Blockdev: options}, nil
	}
	options["key-secret"], options["auth-client-required"] = "ceph", []string{"cephx"}
	secret := filepath.Join(use.Dir, "ceph.key")
	return storage.Device{Blockdev: options, Secrets: map[string]string{"ceph": secret}}, os.WriteFile(secret, b.key, 0o600)
}

// mapImage attaches the image with the kernel client.
func (b *Backend) mapImage(ctx context.Context, img storage.Image, use storage.Use) (storage.Device, error) {
	if _, err := os.Stat(kernelDevices); err != nil {
		if _, err := storage.Run(ctx, "modprobe", "rbd"); err != nil {
			return storage.Device{}, problem.New(problem.Unavailable, "", "the kernel has no RBD client: %s", err).WithRemedy(`set the pool's client to "auto"`)
		}
	}
	if err := os.WriteFile(filepath.Join(use.Dir, mappingFile), nil, 0o600); err != nil {
		return storage.Device{}, err
	}
	// noshare creates a separate client for the mapping, so that a fence affects no other volume.
	var failures error
	for _, options := range []string{"noshare,noudev,ms_mode=prefer-crc", "noshare,noudev"} { // ms_mode needs Linux 5.11
		out, err := b.run(ctx, "rbd", "device", "map", "--options="+options, b.spec(img, ""))
		if err == nil {
			path := strings.TrimSpace(string(out))
			return storage.Device{Path: path}, atomicfile.Write(filepath.Join(use.Dir, mappingFile), []byte(path), 0o600, atomicfile.NoSync)
		}
		failures = errors.Join(failures, err)
	}
	return storage.Device{}, failures
}

// Detach implements storage.Backend. It needs no contact with the cluster.
func (b *Backend) Detach(ctx context.Context, img storage.Image, use storage.Use) error {
	mapped, err := os.ReadFile(filepath.Join(use.Dir, mappingFile))
	if err != nil {
		return nil
	}
	devices, _ := os.ReadDir(kernelDevices)
	for _, d := range devices {
		if len(mapped) > 0 && string(mapped) != "/dev/rbd"+d.Name() {
			continue // another agent on this kernel may have mapped the same image
		}
		attribute := func(name string) string {
			value, _ := os.ReadFile(filepath.Join(kernelDevices, d.Name(), name))
			return strings.TrimSpace(string(value))
		}
		if attribute("pool") == b.cephPool && attribute("name") == b.name(img) && attribute("current_snap") == "-" {
			if err := b.rbd(ctx, "device", "unmap", "--options=noudev", "/dev/rbd"+d.Name()); err != nil {
				return fmt.Errorf("unmapping /dev/rbd%s: %w", d.Name(), err)
			}
		}
	}
	return os.Remove(filepath.Join(use.Dir, mappingFile))
}
