package backup

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// writeReleased writes a backup to a directory as earlier releases did. files has their content by name.
func writeReleased(t *testing.T, place string, b *berthv1.Backup, files map[string]string) {
	t.Helper()
	dir := filepath.Join(place, testVM, b.GetId())
	err := os.MkdirAll(dir, 0o700)
	for name, content := range files {
		sum := sha256.Sum256([]byte(content))
		f := &berthv1.BackupDisk{File: name, Size: uint64(len(content)), Sha256: hex.EncodeToString(sum[:])}
		if name == stateFile {
			f.Kind, b.Extras = string(drivers.FileState), append(b.Extras, f)
		} else {
			f.Name, b.Disks = strings.TrimSuffix(name, ".img"), append(b.Disks, f)
		}
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	manifest, encodeErr := encodeManifest(b)
	if err = errors.Join(err, encodeErr, os.WriteFile(filepath.Join(dir, manifestFile), manifest, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// releasedChain returns a directory with the full backup "1" and the incremental backup "2".
func releasedChain(t *testing.T) string {
	place := t.TempDir()
	writeReleased(t, place, &berthv1.Backup{Id: "1"}, map[string]string{"disk.img": "one "})
	writeReleased(t, place, &berthv1.Backup{Id: "2", Parent: "1"}, map[string]string{"disk.img": "two"})
	return place
}

func readerOf(t *testing.T, place string) *fixture {
	return &fixture{T: t, k: &Keeper{Places: []string{place}, Temp: t.TempDir()}, d: mock.New(mock.NewHost())}
}

func TestDestinationsAreReadable(t *testing.T) {
	dir := releasedChain(t)
	if err := os.WriteFile(filepath.Join(dir, testVM, indexFile), []byte(`["1", "2"]`), 0o600); err != nil {
		t.Fatal(err)
	}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" || r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("the server has received %s %s with the password %q", r.Method, r.URL, password)
		}
		if rest, moved := strings.CutPrefix(r.URL.EscapedPath(), "/moved"); moved {
			http.Redirect(w, r, "http://"+r.Host+rest, http.StatusTemporaryRedirect)
			return
		}
		http.FileServer(http.Dir(dir)).ServeHTTP(w, r)
	}))
	defer web.Close()
	for _, place := range []string{dir, strings.Replace(web.URL, "://", "://me:secret@", 1) + "/moved/"} {
		f := readerOf(t, place)
		if ids := f.ids(); !slices.Equal(ids, []string{"1", "2"}) || f.content("1") != "one " || f.content("") != "one two" {
			t.Errorf("%s has %q, of which the newest is %q", place, ids, f.content(""))
		}
		if b, err := f.k.Verify(t.Context(), "", testVM, "", quiet); err != nil || b.GetId() != "2" {
			t.Errorf("Verify = %v, %v", b, err)
		}
	}
}

func TestDamagedChainIsNotRestored(t *testing.T) {
	f := readerOf(t, releasedChain(t))
	disk := filepath.Join(f.k.Places[0], testVM, "1", "disk.img")
	if err := os.WriteFile(disk, []byte("ONE "), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := f.k.Verify(t.Context(), "", testVM, "2", quiet); !problem.Is(err, problem.Conflict) {
		t.Errorf("Verify with a damaged parent: %v", err)
	}
	_, _, done, err := f.k.AllLayers(t.Context(), "", testVM, "2", quiet)
	if done(); !errors.Is(err, errMismatch) {
		t.Errorf("AllLayers with a damaged parent: %v", err)
	}
	if err := os.Remove(disk); err != nil {
		t.Fatal(err)
	}
	if all, err := f.k.List(t.Context(), "", ""); err != nil || len(all) != 2 || all[0].GetBroken() == "" || all[1].GetBroken() == "" {
		t.Errorf("List = %v, %v, want two that are broken", all, err)
	}
}

// A disk that was the VM's own is restored by the driver or, if it has become a volume, by its pool.
func TestOwnDiskBecomesVolume(t *testing.T) {
	f := readerOf(t, t.TempDir())
	writeReleased(t, f.k.Places[0], &berthv1.Backup{Id: "1"}, map[string]string{"root.img": "r", "data.img": "d"})
	if volumes, err := f.k.Volumes(t.Context(), "", testVM, ""); err != nil || volumes["data"] == nil {
		t.Errorf("Volumes = %v, %v", volumes, err)
	}
	_, layers, done, err := f.k.AllLayers(t.Context(), "", testVM, "", quiet, &berthv1.VMSnapshotVolume{Disk: "data"})
	if done(); err != nil || len(layers) != 1 || layers[0].Disk != "root" {
		t.Errorf("AllLayers = %v, %v", layers, err)
	}
}

func TestManifestVersions(t *testing.T) {
	f := readerOf(t, t.TempDir())
	for version, wantErr := range map[uint32]bool{0: false, filesVersion: false, manifestVersion + 1: true} {
		writeReleased(t, f.k.Places[0], &berthv1.Backup{Id: "1", FormatVersion: version}, map[string]string{"disk.img": "data"})
		if _, err := f.k.Verify(t.Context(), "", testVM, "1", quiet); (err != nil) != wantErr || wantErr && !strings.Contains(err.Error(), "upgrade the agent") {
			t.Errorf("version %d: %v", version, err)
		}
	}
}
