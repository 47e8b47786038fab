// Package extents reads and writes the data of a sparse file, a block device or an NBD export.
//
// A child process does the I/O. If the agent had a file open on hung storage, every process that it
// starts would hang while closing its inherited descriptor. The child is this binary, run as
// Helper. It exchanges frames with the agent: an offset, a length and the data.
package extents

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/vm/disksum"
)

// MaxChunk is the size of the aligned chunks in which data is read.
const MaxChunk = 256 << 10

const (
	childName = "berth-volume-io"
	// pipeBytes lets the agent write several frames while the child writes one. It is the default of fs.pipe-max-size.
	pipeBytes = 1 << 20
	// writebackBytes is the amount of data after which a child starts writeback, so that its last sync is short.
	writebackBytes = 8 << 20
)

var zeros = make([]byte, MaxChunk)

// Helper is the child process.
var Helper = reexec.Process{
	Match: func(args []string) bool { return len(args) == 5 && args[0] == childName },
	Main: func(args []string) int {
		if err := runChild(args[1], args[2], args[3], args[4]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	},
}

// runChild does the I/O. fromArg is the offset at which a read starts.
func runChild(mode, path, sizeArg, fromArg string) error {
	size, sizeErr := strconv.ParseInt(sizeArg, 10, 64)
	from, fromErr := strconv.ParseInt(fromArg, 10, 64)
	if err := errors.Join(sizeErr, fromErr); err != nil {
		return err
	}
	switch mode {
	case "read":
		return read(path, from, size, func(offset int64, data []byte) error { return writeFrame(os.Stdout, offset, data) })
	case "sum":
		var sum disksum.Sum
		if err := read(path, from, size, func(offset int64, data []byte) error { sum.Add(offset, data); return nil }); err != nil {
			return err
		}
		_, err := os.Stdout.Write(sum.Bytes())
		return err
	case "replace", "replace-thick":
		return replace(path, size, mode == "replace-thick", os.Stdin)
	}
	return write(path, size, mode == "overwrite", os.Stdin)
}

func child(ctx context.Context, mode, path string, from, size int64) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", mode, path, strconv.FormatInt(size, 10), strconv.FormatInt(from, 10))
	cmd.Args[0] = childName
	return cmd
}

// Read calls emit, in order, with each chunk of the first size bytes that is not all zeros. Equal
// content yields equal chunks.
func Read(ctx context.Context, path string, size int64, emit func(offset int64, data []byte) error) error {
	return ReadRange(ctx, path, 0, size, emit)
}

// ReadRange is like Read, but starts at an offset that is a multiple of MaxChunk.
func ReadRange(ctx context.Context, path string, from, size int64, emit func(offset int64, data []byte) error) error {
	cmd := child(ctx, "read", path, from, size)
	r, w := io.Pipe()
	cmd.Stdout = w
	go func() { w.CloseWithError(storage.Wait(ctx, cmd)) }()
	defer r.Close() // the child's next write fails
	for {
		offset, data, err := readFrame(r, nil)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = emit(offset, data)
		}
		if err != nil {
			return err
		}
	}
}

// Sum returns the checksum of the first size bytes, as package disksum defines it.
func Sum(ctx context.Context, path string, size int64) ([]byte, error) {
	var sum bytes.Buffer
	cmd := child(ctx, "sum", path, 0, size)
	cmd.Stdout = &sum
	err := storage.Wait(ctx, cmd)
	return sum.Bytes(), err
}

// Write writes the chunks from next until it returns io.EOF. It then syncs. With overwrite, the offsets must
// ascend, and it also zeroes the rest of the first size bytes.
func Write(ctx context.Context, path string, size int64, overwrite bool, next func() (offset int64, data []byte, err error)) error {
	return feed(ctx, map[bool]string{false: "write", true: "overwrite"}[overwrite], path, size, next)
}

// feed passes the chunks from next to a child.
func feed(ctx context.Context, mode, path string, size int64, next func() (offset int64, data []byte, err error)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := child(ctx, mode, path, 0, size)
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	_, _ = unix.FcntlInt(r.Fd(), unix.F_SETPIPE_SZ, pipeBytes) // a smaller pipe is only slower
	cmd.Stdin = r
	done := make(chan error, 1)
	go func() {
		done <- storage.Wait(ctx, cmd)
		_ = r.Close() // the next write fails
	}()
	for {
		offset, data, err := next()
		if err != nil && !errors.Is(err, io.EOF) {
			cancel()
			_ = w.Close()
			<-done //nolint:errcheck // caused by the cancellation
			return err
		}
		if err != nil || writeFrame(w, offset, data) != nil {
			_ = w.Close()
			return <-done
		}
	}
}

// readFrame reads the data into buffer if that is large enough.
func readFrame(r io.Reader, buffer []byte) (offset int64, data []byte, err error) {
	var header [12]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, nil, err
	}
	n := int(min(binary.BigEndian.Uint32(header[8:]), MaxChunk))
	data = slices.Grow(buffer[:0], n)[:n]
	if _, err = io.ReadFull(r, data); errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return int64(binary.BigEndian.Uint64(header[:])), data, err
}

func writeFrame(w io.Writer, offset int64, data []byte) error {
	_, err := w.Write(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, uint64(offset)), uint32(len(data))))
	if err == nil {
		_, err = w.Write(data)
	}
	return err
}

func read(path string, from, size int64, emit func(offset int64, data []byte) error) error {
	f, err := open(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	if actual, err := f.Seek(0, io.SeekEnd); err != nil || actual < size {
		return errors.Join(err, fmt.Errorf("%s has %d bytes instead of %d", path, actual, size))
	}
	buffer := make([]byte, MaxChunk)
	for offset, hole := from, int64(0); offset < size; offset += MaxChunk {
		if offset >= hole {
			start, err := f.Seek(offset, unix.SEEK_DATA)
			if errors.Is(err, unix.ENXIO) || err == nil && start >= size {
				return nil
			} else if err == nil {
				offset = start / MaxChunk * MaxChunk
				hole, err = f.Seek(start, unix.SEEK_HOLE)
			}
			if err != nil { // a block device has no holes
				hole = size
			}
		}
		data := buffer[:min(MaxChunk, size-offset)]
		if _, err := f.ReadAt(data, offset); err != nil {
			return err
		}
		if !bytes.Equal(data, zeros[:len(data)]) {
			if err := emit(offset, data); err != nil {
				return err
			}
		}
	}
	return nil
}

func write(path string, size int64, overwrite bool, in io.Reader) error {
	f, err := open(path, os.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	put := func(offset int64, data []byte) error {
		_, err := f.WriteAt(data, offset)
		return err
	}
	return applyFrames(f, size, in, put, func(from, to int64) (err error) {
		for ; overwrite && err == nil && from < to; from += MaxChunk {
			err = put(from, zeros[:min(MaxChunk, to-from)])
		}
		return err
	})
}

// applyFrames calls put with each frame, and gap with each range of the first size bytes that no frame covers.
// It then syncs f.
func applyFrames(f device, size int64, in io.Reader, put func(offset int64, data []byte) error, gap func(from, to int64) error) error {
	buffer, dirty, writeback := make([]byte, MaxChunk), 0, startWriteback(f)
	defer close(writeback)
	for end := int64(0); ; {
		offset, data, err := readFrame(in, buffer)
		if errors.Is(err, io.EOF) {
			return errors.Join(gap(end, size), f.Sync())
		}
		if err == nil {
			err = gap(end, offset)
		}
		if err == nil {
			err = put(offset, data)
		}
		if err != nil {
			return err
		}
		if end, dirty = offset+int64(len(data)), dirty+len(data); dirty >= writebackBytes && len(writeback) == 0 {
			writeback <- struct{}{}
			dirty = 0
		}
	}
}

// startWriteback starts to write the dirty pages of f whenever the channel receives, until it is closed.
func startWriteback(f device) chan<- struct{} {
	requests, fd := make(chan struct{}, 1), int(f.Fd())
	go func() {
		for range requests {
			_ = unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE) // it does not wait, so fsync still reports a failure
		}
	}()
	return requests
}
