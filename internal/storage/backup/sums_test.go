package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// The password and a known block do not determine a checksum, so the cache cannot confirm a guessed password.
func TestChecksumsDoNotFollowFromPassword(t *testing.T) {
	t.Parallel()
	r, data := open(t, t.TempDir(), "p"), make([]byte, 1<<20)
	var sums [][]byte
	for _, id := range []string{"1", "2"} {
		_, err := r.SaveVolume(t.Context(), volume(id, 0), disk(data))
		must(t, err)
		file, err := os.ReadFile(r.sumsPath(id))
		must(t, err)
		sums = append(sums, file[:sumSize])
	}
	if bytes.Equal(sums[0], sums[1]) {
		t.Errorf("a block of zeros has the checksum %x on two disks", sums[0])
	}
}

// The checksums of an earlier release are removed, and the chain that they described stays restorable.
func TestUnsafeChecksumsAreRemoved(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	r, data := open(t, t.TempDir(), "p"), random(0, 1<<20)
	contents := map[string][]byte{}
	save := func(wantChain int) {
		t.Helper()
		data[len(contents)*blockSize]++
		b, err := r.SaveVolume(t.Context(), volume("1", 10), disk(data))
		must(t, err)
		contents[b.GetId()] = bytes.Clone(data)
		found, err := r.Find(t.Context(), "data", b.GetId())
		must(t, err)
		if len(found.chain) != wantChain {
			t.Fatalf("backup %d has a chain of %d, want %d", len(contents), len(found.chain), wantChain)
		}
	}
	save(1)
	save(2)
	must(t, os.Rename(filepath.Join(r.cacheDir, sumsDir), filepath.Join(r.cacheDir, unsafeSumsDir)))
	TrimCache(r.cacheDir, map[string]bool{"default": true})
	wantCached(t, r.cacheDir, "berth-metadata-default")
	save(1)
	for id, want := range contents {
		if !bytes.Equal(restoreDisk(t, r, id), want) {
			t.Errorf("backup %s differs", id)
		}
	}
}
