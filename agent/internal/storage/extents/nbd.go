package extents

import (
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/engine/nbd"
)

// Read, Sum and Write accept the path of an NBD socket in place of a file's.
const (
	// Export is the name of the export on that socket.
	Export = "disk"
	// ImageLink is a link in the socket's directory to the file that the server writes.
	ImageLink = "image"
)

const (
	maxInFlight = 8
	readAhead   = 2 << 20
)

// device is the part of os.File that reads and plain writes need.
type device interface {
	io.ReaderAt
	io.WriterAt
	io.Seeker
	io.Closer
	Sync() error
	Fd() uintptr
}

// open opens a file, a block device or an NBD socket. Only the child calls it.
func open(path string, flag int) (device, error) {
	if info, err := os.Stat(path); err != nil || info.Mode()&fs.ModeSocket == 0 {
		return os.OpenFile(path, flag, 0)
	}
	if err := os.Chdir(filepath.Dir(path)); err != nil { // the whole path may be too long for a socket address
		return nil, err
	}
	data, err := connect(filepath.Base(path), "")
	if err != nil {
		return nil, err
	}
	holes, err := connect(filepath.Base(path), nbd.Allocation)
	if err != nil {
		return nil, err
	}
	image, err := os.Open(ImageLink)
	return &export{data: data, holes: holes, image: image}, err
}

func connect(socket, metadata string) (*nbd.Client, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return nil, err
	}
	_ = conn.SetWriteBuffer(pipeBytes) // a smaller buffer is only slower
	return nbd.Connect(conn, Export, metadata)
}

// export is a device on an NBD server. A round trip for each chunk would take longer than the I/O, so it keeps
// several writes in flight, and reads ahead. It must not be used for both.
type export struct {
	data, holes *nbd.Client
	image       *os.File
	inFlight    int
	// ahead is the content at aheadAt. dataEnd is the last hole that Seek has found.
	ahead            []byte
	aheadAt, dataEnd int64
}

// WriteAt may return the error of an earlier write.
func (e *export) WriteAt(data []byte, offset int64) (int, error) {
	if len(data) == 0 {
		return 0, nil
	}
	if err := e.data.Send(nbd.Request{Command: nbd.Write, Offset: uint64(offset), Length: uint32(len(data))}, data); err != nil {
		return 0, err
	}
	e.inFlight++
	return len(data), e.await(maxInFlight)
}

// await returns once at most n writes are in flight.
func (e *export) await(n int) (err error) {
	for ; e.inFlight > n && err == nil; e.inFlight-- {
		err = e.data.Await(nil)
	}
	return err
}

func (e *export) ReadAt(p []byte, offset int64) (int, error) {
	if offset < e.aheadAt || offset+int64(len(p)) > e.aheadAt+int64(len(e.ahead)) {
		n := max(len(p), int(min(e.dataEnd-offset, readAhead)))
		e.ahead, e.aheadAt = slices.Grow(e.ahead[:0], n)[:n], offset
		if err := e.data.Do(nbd.Request{Command: nbd.Read, Offset: uint64(offset), Length: uint32(n)}, e.ahead); err != nil {
			e.ahead = nil
			return 0, err
		}
	}
	return copy(p, e.ahead[offset-e.aheadAt:]), nil
}

// Seek finds the end, the next data or the next hole, as for a file.
func (e *export) Seek(offset int64, whence int) (found int64, err error) {
	switch whence {
	case io.SeekEnd:
		return e.data.Size + offset, nil
	case unix.SEEK_HOLE:
		e.dataEnd, err = e.holes.Find(offset, true)
		return e.dataEnd, err
	case unix.SEEK_DATA:
		if found, err = e.holes.Find(offset, false); err == nil && found == e.data.Size {
			return 0, unix.ENXIO
		}
		return found, err
	}
	return 0, errors.ErrUnsupported
}

func (e *export) Sync() error {
	if err := e.await(0); err != nil { // a flush covers only the completed writes
		return err
	}
	return e.data.Do(nbd.Request{Command: nbd.Flush}, nil)
}

func (e *export) Close() error { return errors.Join(e.data.Close(), e.holes.Close(), e.image.Close()) }

// Fd returns the descriptor of the image, for writeback.
func (e *export) Fd() uintptr { return e.image.Fd() }
