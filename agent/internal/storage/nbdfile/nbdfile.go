// Package nbdfile presents an NBD export as a regular file, through FUSE. It stands in for the FUSE
// export of qemu-storage-daemon, which RHEL's QEMU lacks, as its kernel lacks an NBD client.
//
// A separate process serves the file, so that it outlives the agent. That process is this binary, run
// as Helper. It caches nothing, so it can be killed. Package stack starts it.
package nbdfile

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/engine/nbd"
	"github.com/berthd/berth/internal/lib/reexec"
)

// Export is the name of the NBD export.
const Export = "export"

const (
	processName = "berth-volume-file"
	// connections is the number of concurrent requests.
	connections = 8
	// maxTransfer is the size of the largest read or write, and maxZeroes that of the largest range to zero.
	maxTransfer, maxZeroes = 1 << 20, 32 << 20
	blockBytes             = 4096
)

// Command returns the command line that mounts the export at a Unix socket on the existing file path.
// Unless holes is set, the file refuses to have holes punched.
func Command(socket, path string, holes bool) []string {
	return []string{fmt.Sprintf("/proc/%d/exe", os.Getpid()), processName, socket, path, strconv.FormatBool(holes)}
}

// Helper is the process that Command starts.
var Helper = reexec.Process{
	Match: func(args []string) bool { return len(args) == 5 && args[1] == processName },
	Main: func(args []string) int {
		_ = os.WriteFile("/proc/self/comm", []byte("berth-nbdfile"), 0)
		if err := serve(args[2], args[3], args[4] == "true"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	},
}

// serve returns when the file is unmounted.
func serve(socket, path string, holes bool) error {
	f := &file{RawFileSystem: fuse.NewDefaultRawFileSystem(), idle: make(chan *nbd.Client, connections), holes: holes}
	for range connections {
		c, err := dial(socket, "")
		if err != nil {
			return fmt.Errorf("opening the NBD export: %w", err)
		}
		f.size = uint64(c.Size)
		f.idle <- c
	}
	var err error
	if f.allocation, err = dial(socket, nbd.Allocation); err != nil {
		return fmt.Errorf("opening the NBD export: %w", err)
	}
	server, err := fuse.NewServer(f, path, &fuse.MountOptions{Name: "berth", DirectMount: true, DisableXAttrs: true, MaxWrite: maxTransfer})
	if err != nil {
		return fmt.Errorf("mounting the export with FUSE: %w", err)
	}
	server.Serve()
	return nil
}

func dial(socket, metadata string) (*nbd.Client, error) {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return nil, err
	}
	return nbd.Connect(conn, Export, metadata) // the process exits after an error
}

// file is a filesystem whose root is a file.
type file struct {
	fuse.RawFileSystem
	idle  chan *nbd.Client
	size  uint64
	holes bool

	seeking    sync.Mutex // guards allocation
	allocation *nbd.Client
}

func (f *file) do(q nbd.Request, data []byte) fuse.Status {
	c := <-f.idle
	defer func() { f.idle <- c }()
	var refusal nbd.ServerError
	switch err := c.Do(q, data); {
	case err == nil:
		return fuse.OK
	case errors.As(err, &refusal):
		return fuse.Status(refusal)
	}
	c.Close() // its position in the stream is unknown
	return fuse.EIO
}

// GetAttr implements fuse.RawFileSystem.
func (f *file) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = fuse.Attr{Ino: 1, Mode: unix.S_IFREG | 0o600, Nlink: 1, Size: f.size, Blocks: f.size / 512, Blksize: blockBytes, Owner: *fuse.CurrentOwner()}
	return fuse.OK
}

// StatFs implements fuse.RawFileSystem. A loop device discards in units of the block size.
func (*file) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	out.Bsize = blockBytes
	return fuse.OK
}

// Read implements fuse.RawFileSystem.
func (f *file) Read(_ <-chan struct{}, in *fuse.ReadIn, buffer []byte) (fuse.ReadResult, fuse.Status) {
	if in.Offset >= f.size {
		return fuse.ReadResultData(nil), fuse.OK
	}
	data := buffer[:min(uint64(in.Size), f.size-in.Offset)]
	if status := f.do(nbd.Request{Command: nbd.Read, Offset: in.Offset, Length: uint32(len(data))}, data); !status.Ok() {
		return nil, status
	}
	return fuse.ReadResultData(data), fuse.OK
}

// Lseek implements fuse.RawFileSystem, so that a reader can skip the zeros of a thin disk.
func (f *file) Lseek(_ <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	f.seeking.Lock()
	defer f.seeking.Unlock()
	if in.Offset >= f.size {
		return fuse.Status(unix.ENXIO)
	}
	offset, err := f.allocation.Find(int64(in.Offset), in.Whence == unix.SEEK_HOLE)
	if err != nil {
		f.allocation.Close() // its position in the stream is unknown
		return fuse.EIO
	}
	if out.Offset = uint64(offset); out.Offset == f.size && in.Whence == unix.SEEK_DATA {
		return fuse.Status(unix.ENXIO)
	}
	return fuse.OK
}

// Write implements fuse.RawFileSystem.
func (f *file) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	return uint32(len(data)), f.do(nbd.Request{Command: nbd.Write, Offset: in.Offset, Length: uint32(len(data))}, data)
}

// Fsync implements fuse.RawFileSystem. In QEMU, a flush covers the writes of all connections.
func (f *file) Fsync(<-chan struct{}, *fuse.FsyncIn) fuse.Status {
	return f.do(nbd.Request{Command: nbd.Flush}, nil)
}

// Fallocate implements fuse.RawFileSystem. A hole must read as zeros, which NBD's trim does not guarantee.
func (f *file) Fallocate(_ <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	q := nbd.Request{Command: nbd.WriteZeroes}
	switch mode := in.Mode &^ unix.FALLOC_FL_KEEP_SIZE; {
	case mode == unix.FALLOC_FL_ZERO_RANGE:
		q.Flags = nbd.FlagNoHole
	case mode != unix.FALLOC_FL_PUNCH_HOLE || !f.holes:
		return fuse.ENOTSUP
	}
	end, status := min(in.Offset+in.Length, f.size), fuse.OK
	for q.Offset = in.Offset; q.Offset < end && status.Ok(); q.Offset += maxZeroes {
		q.Length = uint32(min(maxZeroes, end-q.Offset))
		status = f.do(q, nil)
	}
	return status
}
