package machine

import (
	"cmp"
	"fmt"
)

const (
	// The maximum number of disks per SATA and SCSI controller.
	sataDisks, scsiDisks = 6, 255
	// maxSerialLength is the serial number limit of NVMe and virtio. A disk's name is its serial
	// number.
	maxSerialLength = 20
	// The qcow2 L2 caches of a disk and its base image must fit into the 8 MiB that are reserved
	// per disk. QEMU's default is up to 32 MiB each.
	l2CacheBytes, baseL2CacheBytes = 5 << 20, 2 << 20
)

// disks emits the disks and their controllers.
func (b *builder) disks() error {
	sata, scsi := 0, 0
	for i := range b.in.Disks {
		d := &b.in.Disks[i]
		if err := b.controller(d.Config.GetBus(), sata, scsi); err != nil {
			return err
		}
		id := DiskID(d.Config.GetName())
		b.begin(id)
		b.part.Bytes = d.Config.GetSizeMib() << 20
		b.diskNodes(d)
		p := props{{"id", id}, {"drive", NodeOf(id)}}
		var err error
		switch bus := d.Config.GetBus(); bus {
		case "nvme":
			err = b.nvme(d, p, i)
		case "sata":
			err = b.sata(d, p, sata, i)
			sata++
		case "scsi":
			err = b.scsi(d, p, scsi, i)
			scsi++
		default:
			p = append(props{{"driver", b.board.virtio("blk")}}, p...).with("serial", d.Config.GetName())
			err = b.pluggableDevice(b.iothread(b.blockProps(d, p), i), -1)
		}
		if err != nil {
			return err
		}
		b.end()
	}
	return nil
}

// scsiBus is the bus of controller scsi0. The controller is a Part, so that it can be hotplugged
// with its first disk.
const scsiBus = "scsi0.0"

// controller emits a controller if the disk is the first that needs it. sata and scsi count the
// disks so far.
func (b *builder) controller(bus string, sata, scsi int) error {
	switch {
	case bus == "sata" && sata%sataDisks == 0 && !b.board.microvm():
		return b.pluggableDevice(props{{"driver", "ich9-ahci"}, {"id", sataID(sata)}}, -1)
	case bus == "scsi" && scsi == 0:
		b.begin("scsi0")
		defer b.end()
		// No launch uses this thread (WithSafeIOThread), but the Layout of earlier snapshots includes it.
		return b.pluggableDevice(b.iothread(props{{"driver", b.board.virtio("scsi")}, {"id", "scsi0"}}, 0), -1)
	}
	return nil
}

// sataID returns the ID of the n-th SATA disk's controller.
func sataID(n int) string { return fmt.Sprintf("sata%d", n/sataDisks) }

func (b *builder) nvme(d *Disk, p props, i int) error {
	if b.board.microvm() || d.readOnly() {
		return b.unsupportedBus(d, i, "nvme")
	}
	if b.in.Host.Guests[b.choice.Arch].NoNVMe {
		return invalid(fmt.Sprintf("disk[%d].bus", i), "the node's QEMU was built without NVMe").
			WithRemedy("use virtio or scsi, or add the constraint driver.qemu.nvme != false")
	}
	p = append(props{{"driver", "nvme"}}, p...).with("serial", d.Config.GetName())
	return b.pluggableDevice(p, -1)
}

func (b *builder) sata(d *Disk, p props, n, i int) error {
	if b.board.microvm() || d.readOnly() {
		return b.unsupportedBus(d, i, "sata")
	}
	p = append(props{{"driver", "ide-hd"}}, p...).with("serial", d.Config.GetName()).
		with("bus", fmt.Sprintf("%s.%d", sataID(n), n%sataDisks)).with("rotation_rate", 1)
	b.device(b.blockProps(d, p))
	return nil
}

func (b *builder) scsi(d *Disk, p props, n, i int) error {
	if n >= scsiDisks {
		return invalid(fmt.Sprintf("disk[%d].bus", i), "a VM can have at most %d disks on the scsi bus", scsiDisks)
	}
	p = append(props{{"driver", "scsi-hd"}}, p...).with("serial", d.Config.GetName()).with("device_id", d.Config.GetName()).
		with("rotation_rate", 1)
	b.part.Bus, b.part.Unit = scsiBus, n
	b.device(b.blockProps(d, p))
	return nil
}

func (b *builder) unsupportedBus(d *Disk, i int, bus string) error {
	field := fmt.Sprintf("disk[%d].bus", i)
	if d.readOnly() {
		return invalid(field, "read-only disk %q is not supported on the %s bus", d.Config.GetName(), bus).WithRemedy("use virtio or scsi")
	}
	return invalid(field, "machine type %s has no %s bus", b.board.kind, bus).WithRemedy("use virtio or scsi")
}

// blockProps adds the properties of all disks except NVMe.
func (b *builder) blockProps(d *Disk, p props) props {
	// A pool can be full, unreachable or fenced. A paused guest survives that, unlike one that gets errors.
	p = p.withIf(d.Volume != nil, "werror", "stop").withIf(d.Volume != nil, "rerror", "stop")
	return p.withIf(d.Config.GetCache() == "writethrough", "write-cache", "off")
}

// iothread assigns the device to an I/O thread, round-robin.
func (b *builder) iothread(p props, i int) props {
	n := len(b.out.IOThreads)
	if n == 0 {
		return p
	}
	return p.with("iothread", b.out.IOThreads[i%n])
}

// iothreads emits the I/O threads. A microvm has none by default, because emulated virtio-mmio cannot use one.
func (b *builder) iothreads() {
	n := b.in.Config.GetIoThreads()
	if n == 0 && b.in.Hardware.Modern() && !b.board.microvm() {
		n = 1
	}
	for i := range n {
		id := fmt.Sprintf("io%d", i)
		b.out.IOThreads = append(b.out.IOThreads, id)
		b.object(props{{"qom-type", "iothread"}, {"id", id}})
	}
}

// diskNodes emits a disk's block nodes from the bottom up: file, format, throttle.
func (b *builder) diskNodes(d *Disk) {
	if d.Volume != nil {
		b.volumeNodes(d)
		return
	}
	id, discard := DiskID(d.Config.GetName()), discardOf(d)
	image := props{{"node-name", id}, {"driver", d.Format}, {"read-only", d.Config.GetReadOnly()}, {"discard", discard}}.
		with("cache", cacheOf(d)).
		with("file", props{
			{"node-name", "file-" + id},
			{"driver", "file"},
			{"filename", d.Path},
			{"read-only", d.Config.GetReadOnly()},
			{"discard", discard},
			{"cache", cacheOf(d)},
		}.withIf(b.nativeAIO(d), "aio", "native")).
		withIf(detectsZeroes(d), "detect-zeroes", "unmap")
	if d.Format == "qcow2" {
		image = image.with("l2-cache-size", l2CacheBytes).with("backing", layers(d.Base))
	}
	b.blockdev(image)
	b.throttle(d, id, d.Config.GetIops(), d.Config.GetBandwidthMib())
}

// nativeAIO reports whether a disk's file uses the kernel's asynchronous I/O instead of a thread pool.
func (b *builder) nativeAIO(d *Disk) bool { return b.in != nil && b.in.NativeAIO && isDirect(d) }

// detectsZeroes reports whether writes of zeros release a disk's space, as discards do.
func detectsZeroes(d *Disk) bool {
	return discardOf(d) == "unmap" && !d.readOnly() && cmp.Or(d.Config.GetPreallocation(), "off") == "off"
}

func isDirect(d *Disk) bool { return cmp.Or(d.Config.GetCache(), "none") == "none" && !d.Buffered }

func discardOf(d *Disk) string {
	if d.Config.Discard != nil && !d.Config.GetDiscard() || d.Volume != nil && d.Volume.Thick {
		return "ignore"
	}
	return "unmap"
}

// throttle emits a disk's top node, above the node below. A limit of zero means unlimited.
func (b *builder) throttle(d *Disk, below string, iops, bandwidthMiB uint64) {
	id := DiskID(d.Config.GetName())
	limits := props{{"iops-total", iops}, {"bps-total", bandwidthMiB << 20}}
	b.object(props{{"qom-type", "throttle-group"}, {"id", NodeOf(id)}, {"limits", limits}})
	// Writes and discards reach the lower nodes only if this node allows them.
	b.blockdev(props{
		{"node-name", NodeOf(id)}, {"driver", "throttle"}, {"read-only", d.readOnly()}, {"discard", discardOf(d)}, {"throttle-group", NodeOf(id)}, {"file", below},
	})
}

// layers returns the backing chain. It ends in an explicit null, which overrides any backing file
// in an image's header.
func layers(base []Layer) any {
	if len(base) == 0 {
		return nil
	}
	p := readOnly(base[0])
	if base[0].Format == "qcow2" {
		p = p.with("l2-cache-size", baseL2CacheBytes).with("backing", layers(base[1:]))
	}
	return p
}

func readOnly(l Layer) props {
	return props{{"driver", l.Format}, {"read-only", true}, {"file", props{
		{"driver", "file"}, {"filename", l.Path}, {"read-only", true},
	}}}
}

// cacheOf returns the host cache options. Write-through is a property of the device instead.
func cacheOf(d *Disk) props {
	return props{{"direct", isDirect(d)}, {"no-flush", d.Config.GetCache() == "unsafe"}}
}

// cdroms emits the CD-ROM drives.
func (b *builder) cdroms() error {
	n, limit := len(b.in.Cdroms), b.board.cdroms
	if b.seedOnCD() {
		n++
	}
	if n > limit {
		return invalid("cdrom", "machine type %s supports at most %d CD-ROM drives", b.board.kind, limit)
	}
	for i, d := range b.in.Cdroms {
		bus := cmp.Or(d.Config.GetBus(), b.board.cdromBus)
		if bus == "sata" && b.board.cdromBus != "sata" {
			return invalid(fmt.Sprintf("cdrom[%d].bus", i), "machine type %s has no sata bus", b.board.kind).WithRemedy("use scsi")
		}
		if bus == "scsi" {
			if err := b.scsiController(); err != nil {
				return err
			}
		}
		b.cdrom(CdromID(d.Config.GetName()), d.Path, bus, i)
	}
	return b.seed()
}

// seedID is the device ID of the cloud-init seed.
const seedID = "seed"

// seedOnCD reports whether the seed is attached as a CD-ROM. That is the case if the first disk is
// on SATA, because such a guest may lack virtio drivers. Other guests get a virtio disk, because
// they may lack SATA drivers (Debian's cloud kernel does). cloud-init finds the seed by its label
// on any disk.
func (b *builder) seedOnCD() bool {
	return b.in.SeedISO != "" && len(b.in.Disks) > 0 && b.in.Disks[0].Config.GetBus() == "sata"
}

func (b *builder) seed() error {
	switch {
	case b.in.SeedISO == "":
		return nil
	case b.seedOnCD():
		b.cdrom(seedID, b.in.SeedISO, "sata", len(b.in.Cdroms))
		return nil
	}
	b.blockdev(append(props{{"node-name", seedID}}, readOnly(Layer{Path: b.in.SeedISO, Format: "raw"})...))
	return b.pluggableDevice(props{{"driver", b.board.virtio("blk")}, {"id", seedID}, {"drive", seedID}, {"serial", seedID}}, -1)
}

// scsiController emits the controller for CD-ROM drives, once.
func (b *builder) scsiController() error {
	if b.scsiDrives {
		return nil
	}
	b.scsiDrives = true
	return b.pluggableDevice(props{{"driver", b.board.virtio("scsi")}, {"id", "scsicd"}}, -1)
}

// cdrom emits the n-th drive.
func (b *builder) cdrom(id, path, bus string, n int) {
	b.begin(id)
	defer b.end()
	if path != "" {
		b.blockdev(append(props{{"node-name", id}}, readOnly(Layer{Path: path, Format: "raw"})...))
	}
	p := props{{"driver", "ide-cd"}, {"id", id}}
	switch {
	case bus == "scsi":
		p[0].value = "scsi-cd"
		p = p.with("bus", "scsicd.0").with("scsi-id", n)
	case b.board.kind == "pc":
		p = p.with("bus", fmt.Sprintf("ide.%d", n/2)).with("unit", n%2)
	default:
		p = p.with("bus", fmt.Sprintf("ide.%d", n))
	}
	b.device(p.withIf(path != "", "drive", id))
}
