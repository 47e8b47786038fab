package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/powercut"
)

func TestExportSurvivesAPowerCut(t *testing.T) {
	disk := powercut.Enter(t)
	if disk == nil {
		return
	}
	a, _, stderr := testApp()
	address, path := serveFake(t, newFakeCluster()), filepath.Join(disk.Dir, "disk.raw")
	a.Getenv = func(key string) string { return map[string]string{"BERTH_ADDR": address}[key] }
	if code := Main(t.Context(), []string{"alloc", "export", "a0000000", path}, Streams(a.Streams)); code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	disk.Cut()
	if b, err := os.ReadFile(path); len(b) != 5000 || !strings.HasPrefix(string(b), "raw") {
		t.Errorf("the export has %d bytes: %v", len(b), err)
	}
}
