package backup

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A tracked backup reads the blocks that the changes touch, and no others.
func TestTrackedChanges(t *testing.T) {
	t.Parallel()
	r, data := open(t, t.TempDir(), "p"), random(0, 4<<20)
	backUp := func(changes ...[2]int64) (read uint64) {
		d := &Disk{Data: bytes.NewReader(data), Size: int64(len(data)), Progress: func(done, _ uint64) { read = done }}
		d.Changes = func(emit func(offset, length int64) error) (err error) {
			for i := 0; i < len(changes) && err == nil; i++ {
				err = emit(changes[i][0], changes[i][1])
			}
			return err
		}
		_, err := r.SaveVolume(t.Context(), volume("1", 0), Content{SizeMiB: 4, Tracked: func(_ Plan, save func(*Disk) error) error { return save(d) }})
		must(t, err)
		return read
	}
	if read := backUp(); read != 4<<20 {
		t.Errorf("the first backup read %d bytes", read)
	}
	data[0]++
	data[8192]++
	data[3*blockSize]++
	if read := backUp([2]int64{0, 4096}, [2]int64{8192, 4096}, [2]int64{3*blockSize - 1, 2}); read != 3*blockSize {
		t.Errorf("the second backup read %d bytes, want 3 blocks", read)
	}
	if !bytes.Equal(restoreDisk(t, r, ""), data) {
		t.Error("the restored disk differs")
	}
}

// A disk that has stopped showing one instant leaves no backup.
func TestFailedCheckSavesNothing(t *testing.T) {
	t.Parallel()
	r, failure := open(t, t.TempDir(), "p"), errors.New("changed")
	d := &Disk{Data: bytes.NewReader(random(0, 1<<20)), Size: 1 << 20, Check: func() error { return failure }}
	_, err := r.SaveVolume(t.Context(), volume("1", 0), Content{SizeMiB: 1, Tracked: func(_ Plan, save func(*Disk) error) error { return save(d) }})
	if all, listErr := r.Snapshots(t.Context(), nil); !errors.Is(err, failure) || listErr != nil || len(all) > 0 {
		t.Errorf("the backup returned %v, and left %v (%v)", err, all, listErr)
	}
}

// Older agents select a volume's backups by these tags, and apply its keep to all that they find.
func TestPartsLackTheTagsOfVolumes(t *testing.T) {
	t.Parallel()
	r := open(t, t.TempDir(), "p")
	must(t, r.Create(t.Context()))
	d := &Disk{Data: bytes.NewReader(random(0, 1<<20)), Size: 1 << 20}
	_, err := r.PartsIn(nil).Save(t.Context(), &berthv1.Backup{Id: "b"}, &berthv1.BackupDisk{Volume: "data", VolumeId: "1"}, d, FullPlan())
	must(t, err)
	for _, labels := range []Labels{{labelID: "1"}, {labelVolume: "data"}} {
		if all, err := r.Snapshots(t.Context(), labels); err != nil || len(all) > 0 {
			t.Errorf("the tag %v selects %v (%v)", labels, all, err)
		}
	}
	if all, err := r.VolumeBackups(t.Context(), "data"); err != nil || len(all) != 1 || all[0].GetVolumeId() != "1" {
		t.Errorf("the volume's list has %v (%v)", all, err)
	}
}

// A full backup reads no holes, and sends them to restic only in the format of older agents.
func TestHoles(t *testing.T) {
	t.Parallel()
	const sizeMiB = 16
	data, path := make([]byte, sizeMiB<<20), filepath.Join(t.TempDir(), "disk")
	extent := data[5<<20 : 5<<20+blockSize]
	copy(extent, random(1, blockSize))
	f, err := os.Create(path)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	_, err = f.WriteAt(extent, 5<<20)
	must(t, errors.Join(err, f.Truncate(sizeMiB<<20)))
	tracked := func(_ Plan, save func(*Disk) error) error {
		return save(&Disk{Data: f, Size: sizeMiB << 20, Progress: func(done, total uint64) {
			if done != 1<<20 || total != 1<<20 {
				t.Errorf("the backup has read %d of %d bytes", done, total)
			}
		}})
	}
	idle := func(_ context.Context, emit func(int64, []byte) error) error { return emit(5<<20, extent) }
	r := open(t, t.TempDir(), "p")
	for name, c := range map[string]Content{"tracked": {Tracked: tracked, Sparse: true}, "idle": {Disk: idle, Sparse: true}, "older": {Tracked: tracked}} {
		c.SizeMiB = sizeMiB
		b, err := r.SaveVolume(t.Context(), volume(name, 0), c)
		must(t, err)
		if !bytes.Equal(restoreDisk(t, r, b.GetId()), data) {
			t.Errorf("%s: the restored disk differs", name)
		}
		// The documented restore without Berth.
		script := "restic --no-cache dump $0 /disk.raw"
		if c.Sparse {
			script = `truncate -s 16M disk.raw; restic --no-cache dump $0 /changes.tar >changes.tar; test $(wc -c <changes.tar) -lt 70000
				tar -xf changes.tar --to-command 'dd of=disk.raw bs=64K seek=$TAR_FILENAME conv=notrunc status=none'; cat disk.raw`
		}
		manual := exec.CommandContext(t.Context(), "sh", "-ec", script, b.GetId())
		manual.Dir, manual.Env = t.TempDir(), append(slices.Clone(r.env), "RESTIC_REPOSITORY="+r.location(r.namespace))
		if got, err := manual.Output(); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s: the disk that restic and tar restore differs: %v", name, err)
		}
	}
}
