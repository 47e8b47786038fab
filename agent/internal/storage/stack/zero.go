package stack

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
)

// Stored zeros decrypt to noise. An encrypted disk therefore reads as zeros only where encrypted zeros
// have been written.

const (
	sectorBytes = 512
	// zeroStep is the range that ZeroUnwritten handles at a time, and the size of one write request.
	zeroStep = 256 << 20
	// zeroBatch limits the requests on one command line.
	zeroBatch = 512
)

// span is a range of the decrypted content.
type span struct{ offset, length int64 }

// beside returns the layers for accessing a disk that a VM may have open.
func (s *Stack) beside() *Stack {
	other := *s
	other.IOPS, other.BandwidthMiB = 0, 0
	other.Device.Blockdev = s.protocol()
	if _, isFile := other.Device.Blockdev["filename"]; isFile {
		other.Device.Blockdev["locking"] = "off"
	}
	return &other
}

// protocol returns a copy of QEMU's options for the device.
func (s *Stack) protocol() map[string]any {
	switch {
	case s.Device.Blockdev != nil:
		return maps.Clone(s.Device.Blockdev)
	case isBlockDevice(s.Device.Path):
		return map[string]any{"driver": "host_device", "filename": s.Device.Path}
	}
	return map[string]any{"driver": "file", "filename": s.Device.Path}
}

// Peek calls read with a file or device that has a disk's decrypted content, and then closes the layers.
func (s *Stack) Peek(ctx context.Context, read func(path string) error) error {
	return s.visit(ctx, true, read)
}

// Overwrite is like Peek, but the path is writable. No VM may have the disk open.
func (s *Stack) Overwrite(ctx context.Context, write func(path string) error) error {
	return s.visit(ctx, false, write)
}

func (s *Stack) visit(ctx context.Context, readOnly bool, use func(path string) error) error {
	layers := s.beside()
	layers.ReadOnly = readOnly
	if err := layers.Close(ctx, false); err != nil { // left by a crash
		return err
	}
	path, err := layers.Open(ctx)
	if err == nil {
		err = use(path)
	}
	return errors.Join(err, layers.Close(ctx, false))
}

// Zero makes the whole content read as zeros. The stack must be closed.
func (s *Stack) Zero(ctx context.Context) error {
	var all []span
	for offset := int64(0); offset < s.Bytes; offset += zeroStep {
		all = append(all, span{offset, min(zeroStep, s.Bytes-offset)})
	}
	return s.writeZeros(ctx, all)
}

// ZeroUnwritten makes the sectors of an encrypted disk that were never written read as zeros, from an
// offset on. It keeps all other sectors, so it is safe to repeat, and safe on a disk that is larger than
// its record. Each step runs inside exclusive, which must keep others from writing after the offset.
func (s *Stack) ZeroUnwritten(ctx context.Context, from int64, exclusive func(step func() error) error) error {
	raw := *s
	raw.Key, raw.Bytes = nil, s.Bytes+HeaderBytes
	return raw.Peek(ctx, func(path string) (err error) {
		for offset := from; offset < s.Bytes && err == nil; offset += zeroStep {
			err = exclusive(func() error {
				found, err := unwritten(ctx, path, offset, min(offset+zeroStep, s.Bytes))
				if err != nil {
					return err
				}
				return s.writeZeros(ctx, found)
			})
		}
		return err
	})
}

// unwritten returns the parts of a range whose ciphertext, in path, is zero.
func unwritten(ctx context.Context, path string, from, to int64) (found []span, err error) {
	var zeros [sectorBytes]byte
	err = extents.ReadRange(ctx, path, from+HeaderBytes, to+HeaderBytes, func(offset int64, data []byte) error {
		offset -= HeaderBytes
		for sector := range slices.Chunk(data, sectorBytes) {
			if !bytes.Equal(sector, zeros[:]) {
				if offset > from {
					found = append(found, span{from, offset - from})
				}
				from = offset + sectorBytes
			}
			offset += sectorBytes
		}
		return nil
	})
	if from < to {
		found = append(found, span{from, to - from})
	}
	return found, err
}

func (s *Stack) writeZeros(ctx context.Context, all []span) error {
	node, secrets, err := s.beside().Blockdev()
	if err != nil {
		return err
	}
	options, _ := json.Marshal(map[string]any{"driver": "raw", "file": node}) // only plain values
	for batch := range slices.Chunk(all, zeroBatch) {
		args := []string{"-t", "writeback", "-d", "unmap"}
		for id, file := range secrets {
			args = append(args, "--object", "secret,id="+id+",file="+strings.ReplaceAll(file, ",", ",,"))
		}
		for _, r := range batch {
			args = append(args, "-c", fmt.Sprintf("write -q -z -u %d %d", r.offset, r.length))
		}
		out, err := storage.Run(ctx, "qemu-io", append(args, "-c", "flush", "json:"+string(options))...)
		reason, _, _ := strings.Cut(string(out), "\n") // qemu-io reports a failed write on its standard output
		if strings.Contains(reason, syscall.ENOSPC.Error()[1:]) || strings.Contains(reason, syscall.EDQUOT.Error()[1:]) {
			return storage.Full("an encrypted disk takes its whole size")
		} else if err != nil {
			return fmt.Errorf("zeroing the disk: %s: %w", reason, err)
		}
	}
	return nil
}
