package storagetest

import (
	"slices"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/vm/disksum"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// uploadStream is a client that notes whether anything is mounted below dir while the node receives data.
type uploadStream struct {
	recording
	dir     string
	mounted bool
}

func (*uploadStream) Send(*berthv1.FileChunk) error { return nil }

func (u *uploadStream) Recv() (*berthv1.FileChunk, error) {
	mounts, _ := storage.Mounts(u.dir) // the node reports an unreadable table
	u.mounted = u.mounted || len(mounts) > 0
	return u.recording.Recv()
}

// testQcow2Upload uploads chunks that are out of order, and that cover only parts of clusters.
func testQcow2Upload(t *testing.T, f *fixture) {
	d := &disk{f.declare(&berthv1.VolumeSpec{SizeMib: 4, Content: "disk"}), f, make([]byte, 4<<20)}
	var sum disksum.Sum
	var chunks []*berthv1.FileChunk
	for _, c := range [][2]int{{4<<20 - 4096, 4096}, {1<<20 + 4096, 128 << 10}, {0, 512}} {
		data := random(c[1])
		copy(d.want[c[0]:], data)
		sum.Add(int64(c[0]), data)
		chunks = append(chunks, &berthv1.FileChunk{Offset: int64(c[0]), Data: data})
	}
	upload := func(sum disksum.Sum) error {
		stream := &uploadStream{chunks: append(slices.Clone(chunks), &berthv1.FileChunk{Offset: disksum.Offset, Data: sum.Bytes()}), dir: f.Dir}
		_, err := f.Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_upload, Access: d.VolumeAccess}, stream)
		if stream.mounted {
			t.Error("the upload passes through FUSE")
		}
		return err
	}
	for range 2 { // the second round finds a complete volume
		if err := upload(sum + 1); !problem.Is(err, problem.Conflict) {
			t.Errorf("with a wrong checksum: %v", err)
		}
		must(t, upload(sum))
	}
	d.check("an upload")
	_, err := storage.Run(t.Context(), "qemu-img", "check", "-f", "qcow2", f.file(d.VolumeAccess, "data.qcow2"))
	must(t, err)
}
