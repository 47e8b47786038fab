package vmimport

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/md5" // the format uses it to detect corruption
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
	"os/exec"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/vm/vmdef"
)

// The layout of vzdump's archives, from vma_spec.txt in Proxmox's pve-qemu.
const (
	vmaFixedHeader = 12288
	vmaMaxHeader   = 32 << 20
	vmaExtent      = 512
	vmaCluster     = 64 << 10
	vmaBlock       = 4 << 10
)

var be = binary.BigEndian

// vma is an archive after its header. The clusters of all devices follow in any order.
type vma struct {
	r       io.Reader
	uuid    []byte
	config  []byte
	devices [256]vmaDevice
}

type vmaDevice struct {
	name string
	size int64
}

func (f *files) openVMA(ctx context.Context, path string) ([]*Source, error) {
	file, err := f.open(path)
	if err != nil {
		return nil, err
	}
	var a *vma
	if err := f.withVMA(ctx, file, func(opened *vma) error { a = opened; return nil }); err != nil {
		return nil, err
	}
	vm, err := vmdef.ParseProxmox(a.config)
	if err != nil {
		return nil, err
	}
	var ids []int
	vm.Disks = slices.DeleteFunc(vm.Disks, func(d *vmdef.Disk) bool {
		id := slices.IndexFunc(a.devices[:], func(device vmaDevice) bool { return device.name == "drive-"+d.Label })
		if id < 0 {
			vm.Notef("Disk %s is not imported, because the backup excludes it.", d.Label)
			return true
		}
		d.Bytes, ids = a.devices[id].size, append(ids, id)
		return false
	})
	if len(vm.Disks) == 0 {
		vm.Refusef("the archive has no disk")
	}
	return []*Source{{VM: vm, copy: func(ctx context.Context, sinks []sink) error {
		var byID [256]sink
		for i, s := range sinks {
			byID[ids[i]] = s
		}
		if err := cmp.Or(f.withVMA(ctx, file, func(a *vma) error { return a.copy(ctx, &byID) }), f.checkUnchanged()); err != nil {
			return err
		}
		return commitAll(sinks)
	}}}, nil
}

// withVMA decompresses an archive, and calls use after its header.
func (f *files) withVMA(ctx context.Context, file *diskimage.Part, use func(*vma) error) error {
	buffered := bufio.NewReaderSize(readerOf(file), 1<<20)
	r := io.Reader(buffered)
	switch magic, _ := buffered.Peek(4); {
	case bytes.HasPrefix(magic, []byte("\x1f\x8b")):
		z, err := gzip.NewReader(r)
		if err != nil {
			return errVMA(err)
		}
		r = z
	case string(magic) == "\x28\xb5\x2f\xfd":
		z, err := zstd.NewReader(r, zstd.WithDecoderMaxWindow(128<<20))
		if err != nil {
			return errVMA(err)
		}
		defer z.Close()
		r = z
	case string(magic) == "\x89LZO":
		if _, err := exec.LookPath("lzop"); err != nil {
			return invalid("the archive is compressed by lzop, which is not installed").WithRemedy("install the package lzop")
		}
		output, input := io.Pipe()
		defer output.Close() // the next write fails
		cmd, message := exec.CommandContext(ctx, "lzop", "-dc"), &strings.Builder{}
		cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = f.Env, r, input, message
		go func() { input.CloseWithError(programError(cmd.Run(), message.String())) }()
		r = output
	}
	a, err := readVMAHeader(r)
	if err != nil {
		return err
	}
	return use(a)
}

// programError returns nil if err is nil, and otherwise an error with the last line that a program has printed.
func programError(err error, output string) error {
	if output = strings.TrimSpace(output); err == nil || output == "" {
		return err
	}
	return errors.New(output[strings.LastIndex(output, "\n")+1:])
}

func errVMA(err error) error { return invalid("the archive is truncated or corrupt: %s", err) }

// checkMD5 verifies a header that has its own checksum at an offset.
func checkMD5(header []byte, at int) error {
	want := [md5.Size]byte(header[at:])
	if clear(header[at : at+md5.Size]); md5.Sum(header) != want {
		return errVMA(errors.New("a header does not match its checksum"))
	}
	return nil
}

func readVMAHeader(r io.Reader) (*vma, error) {
	h := make([]byte, vmaFixedHeader)
	_, err := io.ReadFull(r, h)
	size := int(be.Uint32(h[56:]))
	if string(h[:8]) != "VMA\x00\x00\x00\x00\x01" || err == nil && (size < len(h) || size > vmaMaxHeader) {
		return nil, invalid("the file is not a vzdump archive of a VM")
	}
	if err == nil {
		h = slices.Concat(h, make([]byte, size-len(h)))
		_, err = io.ReadFull(r, h[vmaFixedHeader:])
	}
	if err != nil {
		return nil, errVMA(err)
	}
	if err := checkMD5(h, 32); err != nil {
		return nil, err
	}
	blob := func(pointerAt int) []byte {
		at := int(be.Uint32(h[48:])) + int(be.Uint32(h[pointerAt:]))
		if be.Uint32(h[pointerAt:]) == 0 || at+2 > len(h) {
			return nil
		}
		n := int(binary.LittleEndian.Uint16(h[at:])) // unlike all other numbers
		return bytes.TrimRight(h[at+2:min(at+2+n, len(h))], "\x00")
	}
	a := &vma{r: r, uuid: h[8:24]}
	for i := range a.devices {
		if string(blob(2044+4*i)) == "qemu-server.conf" {
			a.config = blob(3068 + 4*i)
		}
		if at := 4096 + 32*i; i > 0 {
			a.devices[i] = vmaDevice{string(blob(at)), int64(min(be.Uint64(h[at+8:]), 1<<60))}
		}
	}
	return a, nil
}

// copy writes the clusters of the devices that have a sink, and checks that none is missing.
func (a *vma) copy(ctx context.Context, sinks *[256]sink) error {
	var done [256]int64
	h, buffer := make([]byte, vmaExtent), make([]byte, vmaCluster)
	for ctx.Err() == nil {
		if _, err := io.ReadFull(a.r, h); errors.Is(err, io.EOF) {
			for id, device := range a.devices {
				if sinks[id] != nil && done[id] != (device.size+vmaCluster-1)/vmaCluster*vmaCluster {
					return invalid("the archive is truncated: it has %d of the %d bytes of %.40s", done[id], device.size, device.name)
				}
			}
			return nil
		} else if err != nil {
			return errVMA(err)
		}
		if err := checkMD5(h, 24); err != nil || string(h[:4]) != "VMAE" || !bytes.Equal(h[8:24], a.uuid) {
			return cmp.Or(err, errVMA(errors.New("an extent belongs to another archive")))
		}
		for info := range slices.Chunk(h[40:], 8) {
			id, off := info[3], int64(be.Uint32(info[4:]))*vmaCluster
			if id == 0 {
				continue
			}
			data, err := a.readCluster(buffer, be.Uint16(info))
			if done[id] += vmaCluster; err != nil || sinks[id] != nil && off >= a.devices[id].size {
				return errVMA(cmp.Or(err, errors.New("a cluster is outside its disk")))
			}
			if sinks[id] != nil {
				if err := sinks[id].write(off, data[:min(int64(len(data)), a.devices[id].size-off)], done[id]); err != nil {
					return err
				}
			}
		}
	}
	return ctx.Err()
}

// readCluster reads the blocks in a mask. The others are zeros.
func (a *vma) readCluster(buffer []byte, mask uint16) ([]byte, error) {
	data := buffer[:bits.Len16(mask)*vmaBlock]
	for block := range slices.Chunk(data, vmaBlock) {
		if mask&1 == 0 {
			clear(block)
		} else if _, err := io.ReadFull(a.r, block); err != nil {
			return nil, err
		}
		mask >>= 1
	}
	return data, nil
}
