package follow

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestTimestampsStartLines(t *testing.T) {
	var got string
	each := withLogTimes(&berthv1.LogsRequest{Timestamps: true}, func(f *berthv1.LogFrame) error { got += string(f.GetData()); return nil })
	for i, text := range []string{"old\n", "a\nb", "b\nc\n"} {
		f := &berthv1.LogFrame{Data: []byte(text)}
		if i > 0 {
			f.Time = timestamppb.New(time.Unix(int64(i), 0))
		}
		if err := each(f); err != nil {
			t.Fatal(err)
		}
	}
	if want := "- old\n1970-01-01T00:00:01.000Z a\n1970-01-01T00:00:01.000Z bb\n1970-01-01T00:00:02.000Z c\n"; got != want {
		t.Errorf("got %q", got)
	}
}
