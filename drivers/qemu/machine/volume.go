package machine

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A disk in a storage pool has no node named DiskID, and Machine.Disks omits it. Code that
// snapshots, copies or replaces a VM's own files therefore cannot touch a volume.

// Volume is a disk in a storage pool. Its fields are those of drivers.Volume.
type Volume struct {
	Name, ID, Blockdev      string
	Secrets                 map[string]string
	SizeMiB                 uint64
	IOPS, BandwidthMiB      uint64
	Shared, ReadOnly, Thick bool
}

// AttachedVolume is a volume that a VM has as a disk.
type AttachedVolume struct {
	// Disk is the name of the disk. Name and ID are the volume's.
	Disk string `json:"disk"`
	Name string `json:"name"`
	ID   string `json:"id"`
	// Path is the volume's file, if it has one, and Base is the backing file of an overlay.
	Path     string `json:"path,omitempty"`
	Base     string `json:"base,omitempty"`
	Shared   bool   `json:"shared,omitempty"`
	ReadOnly bool   `json:"read_only,omitempty"`
}

// Node returns the top block node of the volume's backend, which is below NodeOf.
func (v *AttachedVolume) Node() string {
	return fmt.Sprintf("%s%.6x", v.NodePrefix(), sha256.Sum256([]byte(v.ID)))
}

// NodePrefix returns the common prefix of the nodes and secrets of all copies of the volume.
func (v *AttachedVolume) NodePrefix() string {
	return fmt.Sprintf("vol-%.4x-", sha256.Sum256([]byte(v.Disk)))
}

// Volumes returns the VM's volumes in the order in which they were attached.
func (m *Machine) Volumes() (all []*AttachedVolume) {
	for _, p := range m.Parts {
		if p.Volume != nil {
			all = append(all, p.Volume)
		}
	}
	return all
}

// File returns the path of the volume's file or device, or "" for a network protocol.
func (v *Volume) File() string {
	type node struct {
		Filename string
		File     *node
	}
	var top node
	_ = json.Unmarshal([]byte(v.Blockdev), &top) // Build reports invalid options
	n := &top
	for n.File != nil {
		n = n.File
	}
	return n.Filename
}

func (d *Disk) readOnly() bool {
	return d.Config.GetReadOnly() || d.Volume != nil && d.Volume.ReadOnly
}

// volumeNodes emits the secrets and block nodes of a disk in a pool.
func (b *builder) volumeNodes(d *Disk) {
	v, discard := d.Volume, discardOf(d)
	b.part.Volume = &AttachedVolume{Disk: d.Config.GetName(), Name: v.Name, ID: v.ID, Path: v.File(), Shared: v.Shared, ReadOnly: d.readOnly()}
	b.part.Bytes = v.SizeMiB << 20
	node := b.part.Volume.Node()
	secrets := map[string]string{} // renamed, because two volumes may use the same IDs
	for i, id := range slices.Sorted(maps.Keys(v.Secrets)) {
		secrets[id] = fmt.Sprintf("%s-%d", node, i)
		b.object(props{{"qom-type", "secret"}, {"id", secrets[id]}, {"file", v.Secrets[id]}})
	}
	var options map[string]any
	if err := json.Unmarshal([]byte(v.Blockdev), &options); err != nil || options == nil {
		b.err = invalid("disk", "volume %q has invalid block options", v.Name)
		return
	}
	encrypted := false
	for n := options; n != nil; n, _ = n["file"].(map[string]any) {
		encrypted = encrypted || n["driver"] == "luks"
		n["read-only"], n["discard"], n["cache"] = d.readOnly(), discard, cacheOf(d)
		if (n["driver"] == "file" || n["driver"] == "host_device") && b.nativeAIO(d) {
			n["aio"] = "native"
		}
	}
	if detectsZeroes(d) && !encrypted { // encrypted zeros are data
		options["detect-zeroes"] = "unmap"
	}
	if options["driver"] == "qcow2" {
		var image imageNode
		if json.Unmarshal([]byte(v.Blockdev), &image) == nil && image.Backing != nil {
			b.part.Volume.Base = image.Backing.File.Filename
		}
		options["l2-cache-size"] = l2CacheBytes
		if base, ok := options["backing"].(map[string]any); ok && base["driver"] == "qcow2" {
			base["l2-cache-size"] = baseL2CacheBytes
		}
	}
	renameSecrets(options, secrets)
	options["node-name"] = node
	var p props
	for _, key := range slices.Sorted(maps.Keys(options)) {
		p = p.with(key, options[key])
	}
	b.blockdev(p)
	b.throttle(d, node, lowerLimit(d.Config.GetIops(), v.IOPS), lowerLimit(d.Config.GetBandwidthMib(), v.BandwidthMiB))
}

func renameSecrets(options map[string]any, names map[string]string) {
	for key, value := range options {
		switch value := value.(type) {
		case map[string]any:
			renameSecrets(value, names)
		case string:
			if name, ok := names[value]; ok && strings.HasSuffix(key, "-secret") {
				options[key] = name
			}
		}
	}
}

// lowerLimit returns the stricter of two limits, where 0 means unlimited.
func lowerLimit(a, b uint64) uint64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// throttleArgs is the number of arguments that throttle emits.
const throttleArgs = 2

// VolumeBackend returns a part that has the backends of a volume's disk, but no device.
func VolumeBackend(config *berthv1.QemuDisk, v *Volume, buffered bool) (*Part, error) {
	b := &builder{}
	b.begin(DiskID(config.GetName()))
	b.volumeNodes(&Disk{Config: config, Volume: v, Buffered: buffered})
	return b.part, b.err
}

// throttleAt returns the index of the first of the throttle's arguments.
func (p *Part) throttleAt() int {
	return slices.IndexFunc(p.Args, func(a Arg) bool { return a.id() == NodeOf(p.ID) })
}

// OpenVolume returns the commands that open the volume of a backend without attaching it.
func (p *Part) OpenVolume() (out []Command) {
	for _, a := range p.Args[:p.throttleAt()] {
		out = append(out, a.add(p))
	}
	return out
}

// SwitchVolume records that a disk uses the backend's volume. The disk keeps its limits.
func (m *Machine) SwitchVolume(backend *Part) {
	p := m.Part(backend.ID)
	from, to := p.throttleAt(), backend.throttleAt()
	p.Args = slices.Concat(backend.Args[:to], p.Args[from:from+1], backend.Args[to+1:to+throttleArgs], p.Args[from+throttleArgs:])
	p.Volume = backend.Volume
}

// AdjustVolume returns the steps that apply the size and limits of a backend to its disk. They
// include Grow even if the size is recorded, because an earlier attempt may have failed.
func (m *Machine) AdjustVolume(backend *Part) []Step {
	current := *m.Part(backend.ID)
	current.Bytes = min(current.Bytes, backend.Bytes-1)
	return adjust(&current, *backend)
}

// withVolumeSettings returns p with the limits and size of want. Only SwitchVolume changes the rest.
func (p *Part) withVolumeSettings(want *Part) Part {
	next := *p
	next.Args, next.Bytes = slices.Clone(p.Args), max(p.Bytes, want.Bytes)
	next.Args[p.throttleAt()] = want.Args[want.throttleAt()]
	return next
}
