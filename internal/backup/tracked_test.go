package backup

import (
	"bytes"
	"testing"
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
