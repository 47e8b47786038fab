package streamio

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestGrowPipeNeverShrinks(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	GrowPipe(r, MaxChunk)
	GrowPipe(w, firstChunk)
	if size, err := unix.FcntlInt(r.Fd(), unix.F_GETPIPE_SZ, 0); err != nil || size != MaxChunk {
		t.Errorf("the pipe holds %d bytes, want %d; error %v", size, MaxChunk, err)
	}
}
