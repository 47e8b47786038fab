package qemu

import (
	"encoding/binary"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/logs"
)

// tail copies the data that QEMU appends to a file into the task's logs, and frees disk space by
// punching holes in the copied part. It persists its offset in a second file, so that an agent
// crash between two chunks neither loses nor duplicates output.
type tail struct {
	file, offsetFile *os.File
	offset, punched  int64
	logs             *logs.Writer
	buf              []byte
}

// offsetSuffix names the file that holds the offset.
const offsetSuffix = ".moved"

// openTail resumes at the saved offset.
func openTail(path string, w *logs.Writer) (*tail, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	offsetFile, err := os.OpenFile(path+offsetSuffix, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		file.Close()
		return nil, err
	}
	t := &tail{file: file, offsetFile: offsetFile, logs: w, buf: make([]byte, 32<<10)}
	var b [8]byte
	if _, err := offsetFile.ReadAt(b[:], 0); err == nil {
		t.offset = int64(binary.LittleEndian.Uint64(b[:]))
	}
	if size, err := file.Seek(0, io.SeekEnd); err == nil {
		t.offset = min(max(t.offset, 0), size)
	}
	return t, nil
}

func (t *tail) close() {
	t.file.Close()
	t.offsetFile.Close()
	t.logs.Close()
}

// copyAvailable copies all available data, and also passes it to onData.
func (t *tail) copyAvailable(onData func([]byte)) error {
	for {
		n, err := t.file.ReadAt(t.buf, t.offset)
		if n > 0 {
			_, _ = t.logs.Write(t.buf[:n]) // never fails
			t.offset += int64(n)
			var b [8]byte
			binary.LittleEndian.PutUint64(b[:], uint64(t.offset))
			if _, err := t.offsetFile.WriteAt(b[:], 0); err != nil {
				return err
			}
			onData(t.buf[:n])
			t.punch()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// punch deallocates the copied data in large steps. If the file system cannot punch holes, the
// file keeps its size.
func (t *tail) punch() {
	const step = 256 << 10
	if n := (t.offset - t.punched) &^ (step - 1); n > 0 {
		_ = unix.Fallocate(int(t.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, t.punched, n)
		t.punched += n
	}
}
