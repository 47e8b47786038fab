package lun

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// array is a set of files that a simulated sysfs presents as LUNs.
type array struct {
	sys, dev string
	wwids    []string
}

func newArray(t *testing.T, sizesMiB ...int64) *array {
	a := &array{sys: t.TempDir(), dev: t.TempDir()}
	for i, size := range sizesMiB {
		name, wwid := fmt.Sprint("sd", i), fmt.Sprintf("6001405%025x", i)
		a.wwids = append(a.wwids, wwid)
		a.set(t, "block/"+name+"/device/wwid", "naa."+wwid)
		must(t, errors.Join(os.WriteFile(filepath.Join(a.dev, name), nil, 0o600), os.Truncate(filepath.Join(a.dev, name), size<<20)))
	}
	return a
}

func (a *array) set(t *testing.T, path, value string) {
	path = filepath.Join(a.sys, path)
	must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(value+"\n"), 0o600)))
}

func (a *array) backend(t *testing.T) *Backend {
	b, err := newAt(storage.Pool{NodeID: a.dev, Spec: &berthv1.StoragePool{Lun: &berthv1.LUNPool{Wwids: a.wwids}}}, a.sys, a.dev)
	must(t, err)
	return b
}

func image(id string, mib int64) storage.Image { return storage.Image{ID: id, Bytes: mib << 20} }

// A LUN with data is never written, and the smallest suitable blank one is taken.
func TestChoice(t *testing.T) {
	a := newArray(t, 16, 64, 32, 16)
	foreign := make([]byte, 16<<20)
	copy(foreign[len(foreign)-512:], "EFI PART")
	must(t, os.WriteFile(a.dev+"/sd0", foreign, 0o600))
	b := a.backend(t)
	for i, want := range []int{3, 2, 1} {
		handle, err := b.Create(t.Context(), image(fmt.Sprint("v", i), 8))
		if err != nil || handle[handleWWID] != a.wwids[want] {
			t.Errorf("volume %d is on %v (%v), want LUN %d", i, handle, err, want)
		}
	}
	if _, err := b.Create(t.Context(), image("more", 8)); !problem.Is(err, problem.Conflict) || !strings.Contains(err.Error(), "already holds data") {
		t.Errorf("with only a used LUN left: %v", err)
	}
	stolen := image("v0", 8)
	stolen.Handle = map[string]string{handleWWID: a.wwids[0]}
	must(t, b.Destroy(t.Context(), stolen))
	if now, _ := os.ReadFile(a.dev + "/sd0"); !bytes.Equal(now, foreign) {
		t.Error("the foreign LUN has changed")
	}
	if err := b.Grow(t.Context(), image("v0", 16)); !problem.Is(err, problem.Exhausted) {
		t.Errorf("growing beyond the LUN: %v", err)
	}
}

// The next volume on a LUN cannot read its predecessor.
func TestDestroyErases(t *testing.T) {
	a := newArray(t, 16)
	b := a.backend(t)
	_, err := b.Create(t.Context(), image("v", 15))
	must(t, err)
	f, err := os.OpenFile(a.dev+"/sd0", os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt([]byte("secret"), 8<<20)
	must(t, errors.Join(err, f.Close(), b.Destroy(t.Context(), image("v", 15))))
	if left, _ := os.ReadFile(a.dev + "/sd0"); len(bytes.Trim(left, "\x00")) > 0 {
		t.Errorf("the LUN still has %.100q", bytes.Trim(left, "\x00"))
	}
}

func TestConcurrentClaims(t *testing.T) {
	for range 5 {
		a := newArray(t, 4, 4)
		var wg sync.WaitGroup
		won := make([]string, 4)
		for i := range won {
			wg.Go(func() {
				if handle, err := a.backend(t).Create(t.Context(), image(fmt.Sprint("v", i), 1)); err == nil {
					won[i] = handle[handleWWID]
				}
			})
		}
		wg.Wait()
		for _, wwid := range a.wwids {
			if strings.Count(strings.Join(won, " "), wwid) > 1 {
				t.Fatalf("two volumes share a LUN: %q", won)
			}
		}
	}
}

func TestMultipath(t *testing.T) {
	a := newArray(t, 4)
	b, wwid := a.backend(t), "3"+strings.ToUpper(a.wwids[0])
	a.set(t, "block/sdz/device/wwid", "naa."+a.wwids[0])
	if _, err := b.Device(wwid); err == nil || !strings.Contains(err.Error(), "2 paths") {
		t.Errorf("two paths without multipathd: %v", err)
	}
	a.set(t, "block/sdz/holders/dm-3", "")
	a.set(t, "block/dm-3/dm/uuid", "mpath-3"+a.wwids[0])
	if path, err := b.Device(wwid); err != nil || path != a.dev+"/dm-3" {
		t.Errorf("got %s, %v", path, err)
	}
	a.set(t, "block/sd0/device/state", "running")
	for state, want := range map[string]string{"running": "", "transport-offline": "LUN " + wwid + " has lost 1 of 2 paths: sdz is transport-offline"} {
		if a.set(t, "block/sdz/device/state", state); b.FailedPaths(wwid) != want {
			t.Errorf("with a path that is %s: %q", state, b.FailedPaths(wwid))
		}
	}
}

// A node of an lvm pool is reset if its requests still wait for a connection when it has lost its lease.
func TestLimitOutage(t *testing.T) {
	const iscsi, nvme = "class/iscsi_session/session12/recovery_tmo", "block/sd0/device/fast_io_fail_tmo"
	a := newArray(t, 4)
	a.set(t, "devices/host3/session12/target3/block/sdz/device/wwid", "naa."+a.wwids[0])
	must(t, os.Symlink("../devices/host3/session12/target3/block/sdz", a.sys+"/block/sdz"))
	for before, want := range map[string]string{"120": "60", "off": "60", "-1": "60", "5": "5"} {
		a.set(t, iscsi, before)
		a.set(t, nvme, before)
		if a.backend(t).LimitOutage(a.wwids[0], time.Minute); readLine(a.sys, iscsi) != want || readLine(a.sys, nvme) != want {
			t.Errorf("%s has become %s for iSCSI and %s for NVMe, want %s", before, readLine(a.sys, iscsi), readLine(a.sys, nvme), want)
		}
	}
	if _, err := os.Stat(a.sys + "/block/sdz/device/fast_io_fail_tmo"); err == nil {
		t.Error("an attribute was created")
	}
}

// An accepted target cannot add an option to iscsiadm or to the kernel's NVMe client.
func FuzzTarget(f *testing.F) {
	for _, seed := range []string{"iscsi://h/iqn.2026-01.test:a", "nvme+tcp://[::1]:1/nqn.x", "nvme+tcp://h/a,hostnqn=b", "iscsi://h/-o", "iscsi://h/a%0Ab", "ftp://h/a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseTarget(text)
		if err == nil && (strings.ContainsAny(got.host+got.port+got.name, ",= \n") || got.name[0] == '-' || got.host[0] == '-') {
			t.Errorf("%q is accepted as %+v", text, got)
		}
		parseLabels([]byte(magic + text))
	})
}

// A crash after any write leaves a snapshot complete or absent, and a repeated call finishes the work.
func TestSnapshotSteps(t *testing.T) {
	a := newArray(t, 4, 4)
	b, v, s := a.backend(t), image("v", 3), storage.Snapshot{Name: "s"}
	_, err := b.Create(t.Context(), v)
	must(t, err)
	data := func(lun string) []byte {
		all, err := os.ReadFile(a.dev + lun)
		must(t, err)
		return all[dataOffset:]
	}
	fill := func(pattern string) []byte {
		f, err := os.OpenFile(a.dev+"/sd0", os.O_WRONLY, 0)
		must(t, err)
		_, err = f.WriteAt(bytes.Repeat([]byte(pattern), 2<<20), dataOffset+int64(pattern[0]%2)<<20)
		must(t, errors.Join(err, f.Close()))
		return data("/sd0")
	}
	defer func() { storage.Failpoint = func() {} }()
	crashing := func(do func() error, check func()) {
		for step, done := 1, false; !done; step++ {
			var wg sync.WaitGroup
			left := step
			storage.Failpoint = func() {
				if left--; left == 0 {
					runtime.Goexit()
				}
			}
			wg.Go(func() { err, done = do(), true })
			wg.Wait()
			check()
		}
		must(t, err)
	}

	old := fill("b")
	crashing(func() (err error) { s.Handle, err = b.Snapshot(t.Context(), v, s.Name); return err }, func() {
		if b.CheckRevert(t.Context(), v, s) == nil && !bytes.Equal(data("/sd1"), old) {
			t.Fatal("an incomplete snapshot can be read")
		}
	})
	_, snapshotErr := b.Snapshot(t.Context(), v, "more")
	_, createErr := b.Create(t.Context(), image("w", 1))
	if !problem.Is(snapshotErr, problem.Exhausted) || !problem.Is(createErr, problem.Exhausted) {
		t.Errorf("without a free LUN: %v; %v", snapshotErr, createErr)
	}
	ids, _ := b.List(t.Context())
	if usage, _ := b.Probe(t.Context()); usage.Used != usage.Bytes || len(ids) != 1 {
		t.Errorf("the pool has %+v and the volumes %q", usage, ids)
	}

	fill("c")
	crashing(func() error { return b.Revert(t.Context(), v, s) }, func() {
		if !bytes.Equal(data("/sd0"), old) {
			if _, err := b.Attach(t.Context(), v, storage.Use{}); !problem.Is(err, problem.Conflict) {
				t.Fatalf("attaching a half-reverted volume: %v", err)
			}
		}
	})
	if !bytes.Equal(data("/sd0"), old) {
		t.Error("the revert has left other data")
	}

	crashing(func() error { return b.Destroy(t.Context(), v) }, func() {})
	for _, lun := range []string{"/sd0", "/sd1"} {
		if left, _ := os.ReadFile(a.dev + lun); len(bytes.Trim(left, "\x00")) > 0 {
			t.Errorf("%s is not erased", lun)
		}
	}
}

func TestConcurrentSnapshotsUseEveryLUN(t *testing.T) {
	b := newArray(t, 2, 2, 2, 2, 2, 2).backend(t)
	volumes := []storage.Image{image("a", 1), image("b", 1), image("c", 1)}
	for _, v := range volumes {
		_, err := b.Create(t.Context(), v)
		must(t, err)
	}
	var wg sync.WaitGroup
	for _, v := range volumes {
		wg.Go(func() {
			if _, err := b.Snapshot(t.Context(), v, "s"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}
