package container

import (
	"os"
	"path/filepath"
	"testing"
)

func TestInstalledGVisorShimIsUsed(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	d := &Driver{}
	if got := d.runtimes()["runsc"]; got.shim != runcShim || !got.gVisor {
		t.Errorf("without the shim: got %+v", got)
	}
	if err := os.WriteFile(filepath.Join(dir, "containerd-shim-runsc-v1"), nil, 0o700); err != nil {
		t.Fatal(err)
	}
	if got := d.runtimes()["runsc"]; got != (runtime{shim: gVisorShim}) {
		t.Errorf("with the shim: got %+v", got)
	}
}
