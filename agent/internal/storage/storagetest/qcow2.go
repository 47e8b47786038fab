package storagetest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/local"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Most cases in this file need a pool of the type local or mounted.

// files returns the files in the pool whose paths contain a text.
func (f *fixture) files(text string) (paths []string) {
	root := cmp.Or(f.Access.GetSpec().GetLocal().GetPath(), filepath.Join(f.Access.GetSpec().GetFilesystem().GetSource(), "_pools"))
	must(f.t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && strings.Contains(path, text) {
			paths = append(paths, path)
		}
		return err
	}))
	return paths
}

// file returns one of a volume's files, which must exist and be private.
func (f *fixture) file(v *berthv1.VolumeAccess, name string) string {
	f.t.Helper()
	paths := f.files(filepath.Join(v.Volume.State.Id, name))
	if len(paths) != 1 {
		f.t.Fatalf("the volume has no file %s, but %v", name, f.files(v.Volume.State.Id))
	}
	if info, err := os.Stat(paths[0]); err != nil || info.Mode()&0o022 != 0 || strings.HasPrefix(name, "data") && info.Mode()&0o077 != 0 {
		f.t.Errorf("%s is not private: %v, %v", name, info, err)
	}
	return paths[0]
}

func testQcow2Choice(t *testing.T, f *fixture) {
	f.file(f.create(&berthv1.VolumeSpec{SizeMib: 1, Content: "disk"}), "data.qcow2")
	f.file(f.create(&berthv1.VolumeSpec{SizeMib: 1, Content: "disk", Thick: true}), "data.raw")
	f.file(f.create(&berthv1.VolumeSpec{SizeMib: 1, Content: "disk", Encrypted: true}), "data.raw")
	f.file(f.create(&berthv1.VolumeSpec{SizeMib: 16}), "data.raw")

	// A raw disk stays raw, even if its guest writes the header of a qcow2 image to it.
	d := &disk{f.declare(&berthv1.VolumeSpec{SizeMib: 4, Content: "disk"}), f, nil}
	d.AllowQcow2 = false
	f.Do(berthv1.VolumeOrder_create, d.VolumeAccess, "")
	header, err := os.ReadFile(f.file(f.diskFromImage(false).VolumeAccess, "data.qcow2"))
	must(t, err)
	raw, err := os.OpenFile(f.file(d.VolumeAccess, "data.raw"), os.O_WRONLY, 0)
	must(t, err)
	_, err = raw.Write(header)
	must(t, err)
	must(t, raw.Close())
	d.AllowQcow2, d.want = true, header
	f.Do(berthv1.VolumeOrder_create, d.VolumeAccess, "")
	d.check("the upgrade")
	clone := d.sibling(5)
	f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone.VolumeAccess, Source: d.VolumeAccess})
	clone.check("cloning a raw disk")
}

func testQcow2Overlay(t *testing.T, f *fixture) {
	first, second := f.diskFromImage(false), f.diskFromImage(false)
	first.write(1<<20, 1)
	clone := first.sibling(4)
	f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone.VolumeAccess, Source: first.VolumeAccess})
	base, err := os.Stat(f.file(first.VolumeAccess, "base.raw"))
	must(t, err)
	for _, d := range []*disk{second, clone} {
		if other, err := os.Stat(f.file(d.VolumeAccess, "base.raw")); err != nil || !os.SameFile(base, other) {
			t.Errorf("two overlays do not share their base: %v", err)
		}
		if info, err := os.Stat(f.file(d.VolumeAccess, "data.qcow2")); err != nil || info.Size() >= 1<<20 {
			t.Errorf("an overlay holds the image's data: %v, %v", info, err)
		}
	}
	f.Do(berthv1.VolumeOrder_destroy, first.VolumeAccess, "")
	f.Do(berthv1.VolumeOrder_destroy, second.VolumeAccess, "")
	cached := filepath.Join(f.Dir, "volume-images", "bases")
	must(t, os.Rename(cached, cached+".lost"))
	clone.check("the loss of the image and of its other overlays")
	must(t, os.Rename(cached+".lost", cached))

	own := f.file(clone.VolumeAccess, "base.raw")
	must(t, os.Rename(own, own+".lost"))
	if _, err := f.Open(t.Context(), Claim("a", clone.VolumeAccess)); err == nil {
		t.Error("an overlay opens without its base")
	}
	f.Do(berthv1.VolumeOrder_destroy, clone.VolumeAccess, "")
	if left, _ := filepath.Glob(filepath.Join(cached, "*")); len(left)+len(f.files("base")) > 0 {
		t.Errorf("an unused base is left: %v %v", left, f.files("base"))
	}
}

// hold has a process keep a disk open, as a VM does, until the returned function is called.
func (d *disk) hold(access string) (release func()) {
	t, claim := d.f.t, Claim("a", d.VolumeAccess)
	claim.Access = access
	dir, line := t.TempDir(), []string{"qemu-nbd", "--persistent", "--socket=/proc/self/cwd/socket", "--pid-file=ready"}
	if access == berthv1.AccessReadOnly {
		line = append(line, "--read-only")
	}
	process := storage.Daemon(filepath.Join(dir, "holder"))
	ready := func() bool { _, err := os.Stat(filepath.Join(dir, "ready")); return err == nil }
	t.Cleanup(func() { _ = process.Stop(context.Background(), 0) })
	must(t, process.Start(t.Context(), dir, 5*time.Minute, ready, append(line, qemuArgs(d.f.Use(claim).Disk)...)...))
	return func() {
		must(t, process.Stop(t.Context(), 0))
		d.f.Release("a")
	}
}

// The node does not know the VM in this case, as just after the agent has restarted.
func testQcow2InUse(t *testing.T, f *fixture) {
	d := f.diskFromImage(false)
	order := func(action berthv1.VolumeOrder_Action, name string) *berthv1.VolumeOrder {
		return &berthv1.VolumeOrder{Action: action, Access: d.VolumeAccess, Name: name}
	}
	release := d.hold(berthv1.AccessReadOnly)
	f.Order(order(berthv1.VolumeOrder_snapshot, "one"))
	release()
	old := d.padded()

	release = d.hold(berthv1.AccessSingleWriter)
	f.refused(problem.Unavailable, order(berthv1.VolumeOrder_snapshot, "two"), nil)
	f.refused(problem.Unavailable, order(berthv1.VolumeOrder_delete_snapshot, "one"), nil)
	d.Volume.Spec.SizeMib = 5
	f.refused(problem.Unavailable, order(berthv1.VolumeOrder_update, ""), nil)
	var got []byte
	var deletion error
	must(t, f.ReadSnapshot(t.Context(), d.VolumeAccess, "one", func(path string) (err error) {
		release()
		d.write(1<<20, 3)
		_, deletion = f.Serve(t.Context(), order(berthv1.VolumeOrder_delete_snapshot, "one"), nil)
		got, err = storage.Run(t.Context(), "cat", path)
		return err
	}))
	if !bytes.Equal(got, old) || !problem.Is(deletion, problem.Unavailable) {
		t.Errorf("a reader got %d bytes that differ from the snapshot, or its deletion returned %v", len(got), deletion)
	}
	f.Order(order(berthv1.VolumeOrder_delete_snapshot, "one"))
	if left := f.Order(order(berthv1.VolumeOrder_stat, "")).GetSurvey(); len(left.GetSnapshots()) > 0 || left.GetCopyMib() > 0 {
		t.Errorf("the survey is %v", left)
	}
	d.check("the deletion of a snapshot")
}

// testQcow2Conversion moves and clones a disk with snapshots from each format to the other.
func testQcow2Conversion(t *testing.T, f *fixture) {
	for _, fromQcow2 := range []bool{true, false} {
		f.servers.Qcow2 = fromQcow2
		source, small, large := f.replaySource(false)
		f.servers.Qcow2 = !fromQcow2
		d := source.sibling(10)
		must(t, f.replay(source.VolumeAccess, d.VolumeAccess))
		f.file(d.VolumeAccess, map[bool]string{true: "data.raw", false: "data.qcow2"}[fromQcow2])
		d.check("a move to the other format")
		f.Do(berthv1.VolumeOrder_revert, d.VolumeAccess, "small")
		for snapshot, want := range map[string][]byte{"small": small, "large": large} {
			clone := d.sibling(12)
			clone.AllowQcow2, clone.want = fromQcow2, want
			f.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone.VolumeAccess, Source: d.VolumeAccess, Name: snapshot})
			clone.check("cloning " + snapshot + " to the other format")
		}
	}
}

func testQcow2Charges(t *testing.T, f *fixture) {
	v := f.create(&berthv1.VolumeSpec{SizeMib: 16, Content: "disk"})
	// round returns the sum of the charges after another snapshot.
	round := func(name string, commands ...string) (mib uint64) {
		for _, command := range commands {
			must(t, qemuIO(t, f.Use(Claim("a", v)).Disk, command))
		}
		f.Release("a")
		f.Do(berthv1.VolumeOrder_snapshot, v, name)
		for _, s := range f.Do(berthv1.VolumeOrder_stat, v, "").GetSurvey().GetSnapshots() {
			mib += s.GetUsedMib()
		}
		return mib
	}
	for i, name := range []string{"a", "b", "c"} {
		if sum := round(name, "write -P 1 0 2M"); sum != uint64(2*(i+1)) {
			t.Errorf("%d snapshots of 2 MiB count as %d MiB", i+1, sum)
		}
	}
	round("d", "write -P 1 0 16M", "write -z 0 16M") // the clusters stay allocated
	round("e", "write -P 1 0 16M", "write -z 0 16M")
	if sum := round("f", "write -P 1 0 16M", "write -z 0 16M"); sum < 6+3*16-16 {
		t.Errorf("snapshots of zeroed clusters count as %d MiB", sum)
	}

	// An image file that is larger than the volume is not kept.
	path := filepath.Join(t.TempDir(), "padded")
	must(t, os.WriteFile(path, random(4<<20), 0o600))
	backend, err := local.New(storage.Pool{Name: "padded", Spec: &berthv1.StoragePool{Local: &berthv1.LocalPool{Path: t.TempDir()}}})
	must(t, err)
	err = backend.CreateOverlay(t.Context(), storage.Image{ID: "v", Stage: "s", Bytes: 1 << 20, AllowQcow2: true}, storage.Base{Path: path, Format: "qcow2"})
	if !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("an overlay of 1 MiB on a file of 4 MiB: %v", err)
	}
}

// testQcow2Sparse moves a disk whose zeros would take hours to read.
func testQcow2Sparse(t *testing.T, f *fixture) {
	spec := func() *berthv1.VolumeSpec { return &berthv1.VolumeSpec{SizeMib: 4 << 20, Content: "disk"} }
	from, to := f.create(spec()), f.declare(spec())
	run := func(v *berthv1.VolumeAccess, command string) {
		must(t, qemuIO(t, f.Use(Claim("a", v)).Disk, command))
		f.Release("a")
	}
	run(from, "write -P 1 3T 1M")
	f.Do(berthv1.VolumeOrder_snapshot, from, "s")
	run(from, "write -z 3T 1M")
	must(t, f.replay(from, to))
	run(to, "read -P 0 3T 1M")
	f.Do(berthv1.VolumeOrder_revert, to, "s")
	run(to, "read -P 1 3T 1M")
}

func testQcow2Crashes(t *testing.T, f *fixture) {
	d := &disk{f.declare(&berthv1.VolumeSpec{SizeMib: 4, Content: "disk", Image: "base"}), f, testImages{}.content()}
	crashes := 0
	perform := func(action berthv1.VolumeOrder_Action) {
		order := &berthv1.VolumeOrder{Action: action, Access: d.VolumeAccess, Name: "s"}
		if action == berthv1.VolumeOrder_create {
			order.Name = ""
		}
		crashes += f.crashing(crashStep{}, order)
		f.Order(order)
		d.check("crashes during " + action.String())
		_, err := storage.Run(t.Context(), "qemu-img", "check", "-f", "qcow2", f.file(d.VolumeAccess, "data.qcow2"))
		must(t, err)
	}
	perform(berthv1.VolumeOrder_create)
	d.write(0, 1)
	perform(berthv1.VolumeOrder_snapshot)
	old := d.want
	d.Volume.Spec.SizeMib = 6
	perform(berthv1.VolumeOrder_update)
	d.write(5<<20, 2)

	clone := d.sibling(7)
	crashes += f.crashing(crashStep{}, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: clone.VolumeAccess, Source: d.VolumeAccess})
	clone.check("crashes during cloning")
	f.Do(berthv1.VolumeOrder_destroy, clone.VolumeAccess, "")

	d.want = old
	perform(berthv1.VolumeOrder_revert)
	perform(berthv1.VolumeOrder_delete_snapshot)
	crashes += f.crashing(crashStep{}, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_destroy, Access: d.VolumeAccess})
	if left := f.files(""); len(left) > 0 || crashes < 15 {
		t.Errorf("%d crashes have left %v", crashes, left)
	}
}

// testMemory moves the memory of a snapshot, which counts with that snapshot.
func testMemory(t *testing.T, f *fixture) {
	from, to := f.diskFromImage(false), f.diskFromImage(false)
	before := f.Do(berthv1.VolumeOrder_snapshot, from.VolumeAccess, "s").GetSnapshot().GetUsedMib()
	f.Do(berthv1.VolumeOrder_snapshot, to.VolumeAccess, "s")
	memory := slices.Concat(random(4096), make([]byte, 5<<20), []byte("}"))
	must(t, os.WriteFile(filepath.Join(filepath.Dir(f.file(from.VolumeAccess, "snapshots/s.json")), "s.memory"), memory, 0o600))
	sent, receive := &recording{}, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_receive_memory, Access: to.VolumeAccess, Name: "s"}
	_, err := f.Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_send_memory, Access: from.VolumeAccess, Name: "s"}, sent)
	must(t, err)
	f.refused(problem.Unavailable, receive, &recording{sent.chunks[:1]})
	_, err = f.Serve(t.Context(), receive, sent)
	must(t, err)
	expect(t, "", f.file(to.VolumeAccess, "snapshots/s.memory"), memory)
	if all := f.Do(berthv1.VolumeOrder_stat, to.VolumeAccess, "").GetSurvey().GetSnapshots(); len(all) != 1 || all[0].GetUsedMib() != before+6 {
		t.Errorf("the snapshots are %v, and one without memory takes %d MiB", all, before)
	}
	f.Do(berthv1.VolumeOrder_delete_snapshot, to.VolumeAccess, "s")
	if left := f.files(filepath.Join(to.Volume.State.Id, "snapshots")); len(left) > 0 {
		t.Errorf("a deleted snapshot has left %v", left)
	}
}
