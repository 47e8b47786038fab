package diskimage

import (
	"bytes"
	"testing"
)

func TestSnapshotBytes(t *testing.T) {
	const snapshot = `qemu-io -c "write 0 8M" d; qemu-img snapshot -c s d;`
	for _, c := range []struct {
		name, script string
		wantMiB      int64
	}{
		{"no snapshot", `qemu-io -c "write 0 8M" d`, 0},
		{"unchanged", snapshot, 8},
		{"rewritten", snapshot + `qemu-io -c "write 0 8M" d`, 8},
		{"extended", snapshot + `qemu-io -c "write 4M 12M" d`, 8},
		{"second snapshot", snapshot + `qemu-io -c "write 4M 8M" d; qemu-img snapshot -c t d; qemu-io -c "write 0 16M" d`, 16},
		{"deleted", snapshot + `qemu-io -c "write 0 8M" d; qemu-img snapshot -d s d`, 0},
	} {
		for _, options := range []string{"extended_l2=off", "extended_l2=on"} {
			image := directory{}.withQEMU(t, "qemu-img create -q -f qcow2 -o "+options+" d 16M;"+c.script)["d"]
			size := int64(len(image))
			if got, err := SnapshotBytes(bytes.NewReader(image), size, size); err != nil || got>>20 != c.wantMiB {
				t.Errorf("%s, %s: got %d bytes and %v, want %d MiB and some tables", c.name, options, got, err, c.wantMiB)
			}
		}
	}
}

func FuzzSnapshotBytes(f *testing.F) {
	f.Add(directory{}.withQEMU(f, `qemu-img create -q -f qcow2 -o cluster_size=512 d 64K; qemu-img snapshot -c s d; qemu-io -c "write 0 1K" d`)["d"])
	f.Fuzz(func(t *testing.T, image []byte) {
		size := int64(len(image))
		if got, _ := SnapshotBytes(bytes.NewReader(image), size, size); got < 0 || got > size {
			t.Errorf("got %d of %d bytes", got, size)
		}
	})
}
