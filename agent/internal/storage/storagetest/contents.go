package storagetest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/qemu/image"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The cases in this file compare every byte of a volume, for each way of filling one.

// contentCase is run with and without encryption.
type contentCase func(t *testing.T, f *fixture, encrypted bool)

func plain(run contentCase) func(*testing.T, *fixture) {
	return func(t *testing.T, f *fixture) { run(t, f, false) }
}

func encrypted(run contentCase) func(*testing.T, *fixture) {
	return func(t *testing.T, f *fixture) { run(t, f, true) }
}

// disk is a volume with the content that it must have, followed by zeros.
type disk struct {
	*berthv1.VolumeAccess
	f    *fixture
	want []byte
}

func (f *fixture) diskFromImage(encrypted bool) *disk {
	d := &disk{f.create(&berthv1.VolumeSpec{SizeMib: 4, Content: "disk", Image: "base", Encrypted: encrypted}), f, testImages{}.content()}
	d.check("the image")
	return d
}

// check reads the whole disk as a VM would.
func (d *disk) check(after string) {
	t := d.f.t
	t.Helper()
	file := filepath.Join(t.TempDir(), "disk.raw")
	_, err := storage.Run(t.Context(), "qemu-img", slices.Concat([]string{"convert", "-O", "raw"}, qemuArgs(d.f.Use(Claim("a", d.VolumeAccess)).Disk), []string{file})...)
	d.f.Release("a")
	must(t, err)
	got, err := os.ReadFile(file)
	must(t, err)
	want := d.padded()
	if len(got) < len(want) { // a CSI plugin may round the size up
		t.Fatalf("after %s, the disk has %d bytes instead of %d", after, len(got), len(want))
	}
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("after %s, byte %d of %d is %#x instead of %#x", after, i, len(want), got[i], want[i])
		}
	}
}

func (d *disk) padded() []byte {
	return append(slices.Clone(d.want), make([]byte, int(d.Volume.State.SizeMib<<20)-len(d.want))...)
}

// write overwrites one sector.
func (d *disk) write(offset int, pattern byte) {
	must(d.f.t, qemuIO(d.f.t, d.f.Use(Claim("a", d.VolumeAccess)).Disk, fmt.Sprintf("write -P %d %d 512", pattern, offset)))
	d.f.Release("a")
	d.want = d.padded()
	copy(d.want[offset:], bytes.Repeat([]byte{pattern}, 512))
}

func (d *disk) grow(mib uint64) {
	d.Volume.Spec.SizeMib = mib
	d.f.Do(berthv1.VolumeOrder_update, d.VolumeAccess, "")
}

// sibling declares a volume that is to get the disk's current content, and has the disk's key.
func (d *disk) sibling(mib uint64) *disk {
	v := d.f.declare(&berthv1.VolumeSpec{SizeMib: mib, Content: "disk", Encrypted: d.Volume.Spec.GetEncrypted()})
	v.Key = d.Key
	return &disk{v, d.f, d.want}
}

func (f *fixture) transfer(from, to *berthv1.VolumeAccess) {
	sent := &recording{}
	_, err := f.Serve(f.t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_send, Access: from}, sent)
	must(f.t, err)
	result, err := f.Serve(f.t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_receive, Access: to}, sent)
	must(f.t, err)
	to.Volume.State.Handle = result.GetHandle()
}

func testDiskContent(_ *testing.T, f *fixture, encrypted bool) {
	d := f.diskFromImage(encrypted)
	d.grow(5)
	f.Use(Claim("a", d.VolumeAccess))
	d.grow(6)
	d.check("growth, closed and open")
	d.write(5<<20+512, 7)
	d.Volume.State.SizeMib = 4 // the record in an older cluster snapshot
	d.grow(7)
	d.check("the growth of a disk that was larger than its record")

	clone := d.sibling(9)
	f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone.VolumeAccess, Source: d.VolumeAccess})
	clone.check("cloning to a larger size")
	moved := d.sibling(7)
	f.transfer(d.VolumeAccess, moved.VolumeAccess)
	moved.check("a move")
}

func testSnapshotContent(t *testing.T, f *fixture, encrypted bool) {
	d := f.diskFromImage(encrypted)
	f.Do(berthv1.VolumeOrder_snapshot, d.VolumeAccess, "small")
	old := d.want
	d.grow(6)
	d.write(0, 1)
	d.write(5<<20, 2)
	survey := f.Do(berthv1.VolumeOrder_stat, d.VolumeAccess, "").GetSurvey()
	if all := survey.GetSnapshots(); len(all) != 1 || all[0].GetName() != "small" || all[0].GetSizeMib() != 4 || all[0].GetUsedMib() == 0 || survey.GetSnapshotMib() == 0 {
		t.Errorf("the survey is %v", survey)
	}
	clone := d.sibling(5)
	f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone.VolumeAccess, Source: d.VolumeAccess, Name: "small"})
	clone.want = old
	clone.check("cloning a snapshot")
	f.Do(berthv1.VolumeOrder_revert, d.VolumeAccess, "small")
	d.want, d.Volume.State.SizeMib = old, 4
	d.grow(6)
	d.check("a revert to a smaller snapshot")
}

// testCopiedContent clones to another pool, so that the manager copies the decrypted content.
func testCopiedContent(_ *testing.T, f *fixture, encrypted bool) {
	source := f.servers.Volume(&berthv1.PoolAccess{Name: "local"}, &berthv1.VolumeSpec{SizeMib: 3, Content: "disk", Image: "base"})
	f.Do(berthv1.VolumeOrder_create, source, "")
	d := &disk{f.declare(&berthv1.VolumeSpec{SizeMib: 4, Content: "disk", Encrypted: encrypted, Thick: !f.OnlyThin}), f, testImages{}.content()}
	f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: d.VolumeAccess, Source: source})
	d.check("a clone by copying")
}

func testFirstStart(t *testing.T, f *fixture, encrypted bool) {
	d := &disk{f.create(&berthv1.VolumeSpec{SizeMib: 4, Content: "disk", Encrypted: encrypted}), f, nil}
	d.check("the creation of an empty disk")
	d.write(4096, 9) // an interrupted first start
	d.Volume.State.Blank, d.Volume.State.BlankInDoubt = true, true
	claim, base := Claim("a", d.VolumeAccess), &image.Base{Path: filepath.Join(t.TempDir(), "base"), Format: "raw"}
	claim.Fill, d.want = true, testImages{}.content()
	must(t, os.WriteFile(base.Path, d.want, 0o600))
	opened := f.Use(claim).Disk
	if !opened.Blank {
		t.Fatal("a disk without a signature is not blank")
	}
	must(t, image.Fill(t.Context(), base, opened.Blockdev, opened.Secrets, false))
	d.check("the first start")
	if f.Use(claim).Disk.Blank {
		t.Error("a VM would overwrite a disk that was filled after the cluster snapshot")
	}
}

func testRestoredContent(t *testing.T, f *fixture, encrypted bool) {
	if err := storage.Need("restic"); err != nil {
		t.Skip(err)
	}
	d, target := f.diskFromImage(encrypted), &berthv1.BackupTarget{Location: t.TempDir()}
	order := func(action berthv1.VolumeOrder_Action, v *berthv1.VolumeAccess) {
		f.Order(&berthv1.VolumeOrder{Action: action, Access: v, BackupTarget: target, BackupCredentials: map[string]string{"password": "p"}})
	}
	order(berthv1.VolumeOrder_backup, d.VolumeAccess)
	d.write(1<<20, 0)
	d.write(3<<20, 5)
	order(berthv1.VolumeOrder_backup, d.VolumeAccess)
	restored := d.sibling(6)
	restored.Volume.Spec.Restore = d.Volume.GetName()
	order(berthv1.VolumeOrder_create, restored.VolumeAccess)
	restored.check("a restore to a larger size")
}

func testFilesystemContent(t *testing.T, f *fixture, encrypted bool) {
	spec := func(mib uint64) *berthv1.VolumeSpec {
		return &berthv1.VolumeSpec{SizeMib: mib, Encrypted: encrypted, Iops: 1 << 20} // the limit adds an export
	}
	v, data := f.create(spec(16)), slices.Concat(random(4096), make([]byte, 1<<20), random(4096), make([]byte, 1<<20))
	dir := f.Use(Claim("a", v)).Dir
	must(t, put(dir, "data", data))

	// A loop device zeroes blocks with this request. It must fail rather than keep them.
	device, sector := filepath.Join(dir, "../export"), filepath.Join(t.TempDir(), "sector")
	run := func(program string, args ...string) error {
		_, err := storage.Run(t.Context(), program, args...)
		return err
	}
	must(t, run("dd", "if=/dev/urandom", "of="+device, "bs=512", "count=1", "conv=notrunc,nocreat,fsync")) // ext4 does not use it
	if run("fallocate", "--punch-hole", "-o", "0", "-l", "512", device) == nil {
		must(t, run("dd", "if="+device, "of="+sector, "bs=512", "count=1"))
		expect(t, "", sector, make([]byte, 512))
	}
	f.Release("a")

	moved, clone := f.declare(spec(16)), f.declare(spec(24)) // with encryption, the clone's own key forces a copy
	moved.Key = v.Key
	f.transfer(v, moved)
	f.has(moved, data)
	f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone, Source: v})
	f.has(clone, data)
}
