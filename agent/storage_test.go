package agent

import (
	"context"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/berthd/berth/drivers/storage"
)

// Hung storage does not block the probe, and becomes available when it responds.
func TestHungStorage(t *testing.T) {
	dir := t.TempDir()
	mark := dir + "/" + storage.MarkFile
	if err := syscall.Mkfifo(mark, 0o600); err != nil { // opening the FIFO blocks until it has a writer
		t.Fatal(err)
	}
	s := storageProber{dirs: map[string]string{"fast": dir}, inFlight: map[string]chan error{}}
	late, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 {
		if got := s.attributes(late); got["storage.fast"] != "false" || !strings.Contains(got["storage.fast.reason"], "not responding") {
			t.Errorf("hung storage: %v", got)
		}
	}
	if err := os.WriteFile(mark, []byte(`{"name": "fast"}`), 0); err != nil {
		t.Fatal(err)
	}
	if got := s.attributes(t.Context()); got["storage.fast"] != "true" || len(got) != 1 {
		t.Errorf("responsive storage: %v", got)
	}
}
