package ramdisk_test

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/agent/internal/metal/ramdisk"
)

const diskSize = 24 * mib

var (
	oldData  = bytes.Repeat([]byte{0xaa}, diskSize)
	rootDisk = order.DiskID{Serial: "root", Size: diskSize}
	dataDisk = order.DiskID{Serial: "data", Size: diskSize}
)

// buffer collects concurrent output.
type buffer struct {
	mu   sync.Mutex
	text []byte
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text = append(b.text, p...)
	return len(p), nil
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.text)
}

// startMachine runs the ramdisk on files. Its disks vda, vdb, ... have the given serial numbers
// and are full of oldData.
func startMachine(t *testing.T, params order.Boot, serials ...string) (dev string, console *buffer) {
	root := t.TempDir()
	files := map[string][]byte{"sys/class/dmi/id/product_uuid": []byte("ABC\n"), "init": []byte("the berth binary")}
	for i, serial := range serials {
		name := "vd" + string(rune('a'+i))
		files["dev/"+name] = oldData
		files["sys/block/"+name+"/serial"], files["sys/block/"+name+"/size"] = []byte(serial), []byte(strconv.Itoa(diskSize/512))
	}
	for name, content := range files {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(root, name), content, 0o600))
	}
	console = &buffer{}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = ramdisk.Serve(ctx, root, params, slog.New(slog.NewTextHandler(console, nil))) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
		if t.Failed() {
			t.Log(console)
		}
	})
	return filepath.Join(root, "dev"), console
}

func TestDeployWritesOnlyTheNamedDisk(t *testing.T) {
	t.Parallel()
	c := newConductor(t)
	img, content := c.offer()
	dev, _ := startMachine(t, c.boot, "data", "root")
	result := c.mustRun(order.Order{Deploy: &order.Deploy{Disk: rootDisk, Image: img, ConfigDrive: []byte("config"), Agent: true}})
	if len(result.Touched) != 1 || result.Touched[0] != rootDisk || !bytes.Equal(readFile(t, dev+"/vda"), oldData) {
		t.Errorf("touched %v, or the data disk changed", result.Touched)
	}
	got := readFile(t, dev+"/vdb")
	if !bytes.Equal(got[mib:7*mib], content[mib:7*mib]) {
		t.Error("the partition differs from the image")
	}
	// The partition has 9 MiB and ends before the backup GPT.
	config := got[diskSize-10*mib:]
	archive := tar.NewReader(bytes.NewReader(config[order.MaxConfigDrive:]))
	_, err := archive.Next()
	must(t, err)
	if binary, _ := io.ReadAll(archive); !bytes.HasPrefix(config, []byte("config\x00")) || string(binary) != "the berth binary" {
		t.Errorf("the config partition starts with %q and has the binary %q", config[:8], binary)
	}
}

func TestRefusedOrdersChangeNothing(t *testing.T) {
	t.Parallel()
	c := newConductor(t)
	img, _ := c.offer()
	dev, _ := startMachine(t, c.boot, "root", "data", "twin", "twin")
	system := c.awaitHello().System
	clean := []order.Clean{{Disk: dataDisk, Method: order.Metadata}}
	deploy := func(id order.DiskID, img order.Image) order.Order {
		return order.Order{Clean: clean, Deploy: &order.Deploy{Disk: id, Image: img}}
	}
	for want, o := range map[string]order.Order{
		"another boot":                   {BootID: "boot-0", System: system, Clean: clean},
		"the order is for system":        {BootID: c.boot.ID, System: order.System{UUID: "other", MAC: bootMAC}, Clean: clean},
		`no disk has serial "root", 512`: deploy(order.DiskID{Serial: "root", Size: 512}, img),
		"2 disks have the same identity": deploy(order.DiskID{Serial: "twin", Size: diskSize}, img),
		"has no serial number":           deploy(order.DiskID{Size: diskSize}, img),
		"too small":                      deploy(rootDisk, order.Image{Manifest: img.Manifest, Size: diskSize + 1}),
		"manifest has SHA-256":           deploy(rootDisk, order.Image{Manifest: "00", Size: img.Size}),
		"unknown cleaning method":        {Clean: append(clean, order.Clean{Disk: rootDisk, Method: "shred"})},
	} {
		c.issue(o)
		if result := c.awaitResult(); !strings.Contains(result.Error, want) || result.Touched != nil {
			t.Errorf("got %+v, want a refusal with %q", result, want)
		}
	}
	for _, name := range []string{"vda", "vdb", "vdc", "vdd"} {
		if !bytes.Equal(readFile(t, filepath.Join(dev, name)), oldData) {
			t.Errorf("%s changed", name)
		}
	}
}

func TestOrderRunsOnceAcrossConductorRestart(t *testing.T) {
	t.Parallel()
	c := newConductor(t)
	dev, _ := startMachine(t, c.boot, "data")
	c.mustRun(order.Order{Clean: []order.Clean{{Disk: dataDisk, Method: order.Discard}}})
	if !bytes.Equal(readFile(t, dev+"/vda"), make([]byte, diskSize)) {
		t.Fatal("the disk is not clean")
	}
	must(t, os.WriteFile(dev+"/vda", oldData, 0o600))
	c.locked(func() { c.token, c.hello, c.report = "", nil, order.Report{} })
	c.awaitHello()
	c.awaitRequests(2)
	if result := c.awaitResult(); result.Error != "" || !bytes.Equal(readFile(t, dev+"/vda"), oldData) {
		t.Errorf("the repeated order ran again: %+v", result)
	}
}

func TestForbiddenCancelsTheOrder(t *testing.T) {
	t.Parallel()
	c := newConductor(t)
	img, _ := c.offer()
	c.locked(func() { c.images = http.NotFoundHandler() }) // the order retries until it is cancelled
	dev, console := startMachine(t, c.boot, "root")
	c.issue(order.Order{Deploy: &order.Deploy{Disk: rootDisk, Image: img}})
	c.await("the order to start", func() bool { return c.report.OrderID != "" })
	c.locked(func() { c.status = http.StatusForbidden })
	c.await("the cancellation", func() bool { return strings.Contains(console.String(), "order failed") })
	if !bytes.Equal(readFile(t, dev+"/vda"), oldData) {
		t.Error("the disk changed")
	}
}

func TestWrongPinSendsNothing(t *testing.T) {
	t.Parallel()
	c := newConductor(t)
	params := c.boot
	params.Pin = strings.Repeat("0", 64)
	_, console := startMachine(t, params)
	c.await("the refusal", func() bool { return strings.Contains(console.String(), "does not match berth.pin") })
	c.locked(func() {
		if c.requests != 0 {
			t.Errorf("the conductor got %d requests", c.requests)
		}
	})
}
