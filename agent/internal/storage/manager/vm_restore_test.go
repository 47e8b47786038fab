package manager

import (
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type progressLog struct {
	Stream
	lines []string
}

func (l *progressLog) Send(chunk *berthv1.FileChunk) error {
	p := &berthv1.CopyProgress{}
	err := proto.Unmarshal(chunk.GetData(), p)
	l.lines = append(l.lines, fmt.Sprintf("%s %d/%d", p.GetStep(), p.GetDone()>>20, p.GetTotal()>>20))
	return err
}

func TestRestoreProgressSpansVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sized := func(mib int64) *member { return &member{volume: &volume{image: storage.Image{Bytes: mib << 20}}} }
		log, root, data := &progressLog{}, sized(8), sized(4)
		reportTo(log, []*member{root, data})
		root.report("writing", 0)
		root.report("writing", 1<<20) // too early
		time.Sleep(progressInterval)
		data.report("writing", 2<<20)
		data.report("writing", 4<<20)
		stalled := false
		_ = root.reporting("writing", discardExtents)(t.Context(), "", 0, false, func() (int64, []byte, error) {
			if stalled = !stalled; !stalled {
				return 0, nil, io.EOF
			}
			time.Sleep(stallAfter + time.Millisecond)
			return 1 << 20, nil, nil
		})
		time.Sleep(time.Hour)
		if want := []string{"writing 0/12", "writing 10/12", "writing 12/12", stallText + " 0/0", "writing 1/12"}; !slices.Equal(log.lines, want) {
			t.Errorf("got %q, want %q", log.lines, want)
		}
	})
}
