package virtual

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/berthd/berth/agent/agenttest"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// poolVM stands in for the qemu driver with disks in pools. The test does the guests' I/O.
type poolVM struct {
	*mock.Driver
	drivers.VolumeUser // live moves are not simulated
	host               *agentHost
	guests             *guests
}

func (d poolVM) Info() drivers.Info {
	return drivers.Info{Name: "qemu", Version: "1", Capabilities: []drivers.Capability{drivers.CapVolumes}}
}

func (poolVM) Probe(context.Context) (*berthv1.DriverInfo, error) {
	return &berthv1.DriverInfo{Healthy: true, Capabilities: []string{string(drivers.CapVolumes)}, Attributes: map[string]string{"guests": "amd64", "machines": "pc,q35"}}, nil
}

func (d poolVM) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	return d.Driver.Prepare(ctx, withoutConfig(t), progress)
}

func (d poolVM) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	for _, v := range t.Volumes {
		var options struct{ Filename string }
		if err := json.Unmarshal([]byte(v.Blockdev), &options); err != nil {
			return nil, err
		}
		pool, id, _ := strings.Cut(v.ID, "/")
		d.guests.plug(&guestDisk{host: d.host, task: t.ID, pool: pool, volume: id, path: options.Filename})
	}
	return d.Driver.Start(ctx, withoutConfig(t))
}

func (poolVM) Quiesce(_ context.Context, _ string, _ bool, do func() error) error { return do() }
func (poolVM) UpdateVolume(context.Context, string, drivers.Volume) error         { return nil }

// guestDisk is a volume that a VM has opened.
type guestDisk struct {
	host                     *agentHost
	task, pool, volume, path string
}

// guests knows the disks of all VMs, including those on nodes that the servers cannot reach.
type guests struct {
	shared *agenttest.Pool

	mu       sync.Mutex
	disks    []*guestDisk
	overlaps []string
}

// writable reports whether a VM runs and the storage accepts its writes.
func (g *guests) writable(d *guestDisk) bool {
	return d.host.host.Runs(d.task) && (d.pool != sharedPool || g.shared.Writable(d.host.name, d.volume))
}

// plug records the disk of a VM that is about to start.
func (g *guests) plug(d *guestDisk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.disks = slices.DeleteFunc(g.disks, func(old *guestDisk) bool { return old.task == d.task && old.volume == d.volume })
	for _, other := range g.disks {
		if other.volume == d.volume && g.writable(other) {
			g.overlaps = append(g.overlaps, fmt.Sprintf("%s started on %s while %s on %s could write to its disk", d.task, d.host.name, other.task, other.host.name))
		}
	}
	g.disks = append(g.disks, d)
}

// writers returns the disks through which a volume can be written now.
func (g *guests) writers(volume string) []*guestDisk {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(g.disks), func(d *guestDisk) bool { return d.volume != volume || !g.writable(d) })
}

// takeOverlaps describes the times since the last call at which a volume had two writers.
func (g *guests) takeOverlaps() (all []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all, g.overlaps = append(g.overlaps, g.shared.Overlaps()...), nil
	return all
}

const blockSize = 4096

// content is a whole disk: its size, and the text in each block that is not all zeros. It is immutable.
type content struct {
	sizeMiB uint64
	blocks  map[int]string
}

func (c content) String() string { return fmt.Sprintf("%d MiB %v", c.sizeMiB, c.blocks) }

// with returns the content after a write. An empty text zeroes the block.
func (c content) with(block int, text string) content {
	blocks := map[int]string{block: text}
	for i, old := range c.blocks {
		if i != block {
			blocks[i] = old
		}
	}
	maps.DeleteFunc(blocks, func(_ int, text string) bool { return text == "" })
	return content{c.sizeMiB, blocks}
}

func (d *guestDisk) read() (content, error) {
	data, err := os.ReadFile(d.path)
	c, zeros := content{uint64(len(data) >> 20), map[int]string{}}, make([]byte, blockSize)
	for i, block := range slices.Collect(slices.Chunk(data, blockSize)) {
		if !bytes.Equal(block, zeros) {
			c.blocks[i] = string(bytes.TrimRight(block, "\x00"))
		}
	}
	return c, err
}

func (d *guestDisk) write(block int, text string) error {
	f, err := os.OpenFile(d.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	data := make([]byte, blockSize)
	copy(data, text)
	_, err = f.WriteAt(data, int64(block)*blockSize)
	return errors.Join(err, f.Close())
}
