package lvm_test

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/lvm"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// LVM, sanlock and the watchdog run only in guests. packagesEnv is set there.
const (
	packagesEnv = "BERTH_TEST_LVM_PACKAGES"
	// casesEnv selects the cases of the conformance suite that match.
	casesEnv = "BERTH_TEST_LVM_CASES"
	wwn      = "5000c50015ea71ac"
)

var spec = &berthv1.StoragePool{Lvm: &berthv1.LVMPool{Wwid: "naa." + wwn}}

func TestMain(m *testing.M) {
	storagetest.Main()
	os.Exit(m.Run())
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

func shell(t testing.TB, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func newLUN(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "lun")
	must(t, os.WriteFile(path, nil, 0o600))
	must(t, os.Truncate(path, 6<<30))
	return path
}

// host returns a guest with a watchdog, and with SCSI paths to a LUN. options are further properties of QEMU's scsi-hd.
func host(t *testing.T, lun string, paths int, options, pattern string, env ...string) storagetest.Guest {
	packages := guest.SharedLVM(t)
	g := storagetest.Guest{
		Pattern: pattern, Env: append(env, packagesEnv+"="+packages, "LD_LIBRARY_PATH="+packages+"/usr/lib/x86_64-linux-gnu:"+packages+"/lib/x86_64-linux-gnu"),
		Modules: strings.Fields("crc32c_generic virtio_scsi sd_mod overlay i6300esb dm_mirror dm_multipath dm_round_robin"),
		Devices: []string{"-device", "i6300esb", "-device", "virtio-scsi-pci"},
	}
	for i := range paths {
		g.Devices = append(g.Devices, "-drive", fmt.Sprintf("if=none,id=path%d,format=raw,cache=unsafe,discard=unmap,detect-zeroes=unmap,file.locking=off,file=%s", i, lun),
			"-device", fmt.Sprintf("scsi-hd,drive=path%d,wwn=0x%s,%s", i, wwn, options))
	}
	return g
}

// install puts the packages' programs where they expect each other.
func install(t *testing.T) {
	shell(t, `P=$`+packagesEnv+`; mount -t overlay programs -o lowerdir=$P/sbin:$P/usr/sbin:/usr/sbin /usr/sbin; mount -t tmpfs log /var/log`)
}

func backend(t *testing.T, pool, node string, hostID uint32) (*lvm.Backend, string) {
	dir := t.TempDir()
	b, err := lvm.New(storage.Pool{Name: pool, Spec: spec, Dir: dir, NodeID: node, NodeName: node, HostID: hostID, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	must(t, err)
	return b, dir
}

// join probes until the host can use the pool.
func join(t *testing.T, b *lvm.Backend) (usage storage.Usage) {
	t.Helper()
	var err error
	if !delay.PollEvery(t.Context(), 5*time.Second, 6*time.Minute, func() bool { usage, err = b.Probe(t.Context()); return err == nil }) {
		t.Fatal(err)
	}
	return usage
}

// awaitProblem probes until the pool has a problem that contains text.
func awaitProblem(t *testing.T, b *lvm.Backend, text string) {
	t.Helper()
	var err error
	delay.PollEvery(t.Context(), 5*time.Second, time.Minute, func() bool { _, err = b.Probe(t.Context()); return strings.Contains(fmt.Sprint(err), text) })
	wantError(t, err, text)
}

func create(t *testing.T, b *lvm.Backend, id string, mib int64) storage.Image {
	t.Helper()
	img := storage.Image{ID: id, Label: "default/" + id, Stage: "first", Bytes: mib << 20}
	_, err := b.Create(t.Context(), img)
	must(t, err)
	must(t, b.Commit(t.Context(), img))
	img.Stage = ""
	return img
}

func attach(t *testing.T, b *lvm.Backend, img storage.Image, use storage.Use) string {
	t.Helper()
	device, err := b.Attach(t.Context(), img, use)
	must(t, err)
	return device.Path
}

func TestConformance(t *testing.T) {
	if os.Getenv(packagesEnv) == "" {
		suite.Release(t)
		t.Parallel()
		g := host(t, newLUN(t), 1, "discard_granularity=4096", "^TestConformance$/"+os.Getenv(casesEnv))
		if os.Getenv(casesEnv) == "" {
			// The encrypted cases take long, and differ from their plain variants only above the backend.
			g.Skip = "^TestConformance$/^Content.*Encrypted$"
		}
		if console, err := g.Start(t)(); err != nil || !storagetest.Passed(console) {
			t.Fatalf("the suite did not pass in the guest (QEMU: %v)", err)
		}
		return
	}
	install(t)
	b, _ := backend(t, "san", "a", 1)
	if content, err := b.Format(t.Context(), ""); content != "" || err != nil {
		t.Fatalf("Format = %q, %v", content, err)
	}
	join(t, b)
	attach(t, b, create(t, b, "pin", 1), storage.Use{ReadOnly: true}) // keeps the host in the lockspace when a case's node stops
	storagetest.Run(t, storagetest.Pool{Access: &berthv1.PoolAccess{Name: "san", Spec: spec}, Snapshots: true, Lists: true, Fences: true}, suite.Full)
}
