package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestManifestVersions(t *testing.T) {
	f := setUp(t, t.TempDir())
	f.write()
	b := f.make(&berthv1.BackupAllocRequest{})
	path := filepath.Join(f.k.Places[0], testVM, b.GetId(), manifestFile)
	if text, err := os.ReadFile(path); err != nil || !strings.Contains(string(text), `"format_version"`) {
		t.Fatalf("the manifest has no version: %s, %v", text, err)
	}
	verifyAs := func(version uint32) error {
		b.FormatVersion = version
		text, _ := encodeManifest(b)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := f.k.Verify(t.Context(), "", testVM, b.GetId(), quiet)
		return err
	}
	if err := verifyAs(0); err != nil {
		t.Errorf("unversioned manifest: %v", err)
	}
	if err := verifyAs(manifestVersion + 1); err == nil || !strings.Contains(err.Error(), "upgrade the agent") {
		t.Errorf("newer manifest: %v", err)
	}
	if next := f.make(&berthv1.BackupAllocRequest{Keep: 1}); next.GetParent() != "" || len(f.ids()) != 2 {
		t.Errorf("a backup of a newer format was built on or deleted: %v", next)
	}
}
