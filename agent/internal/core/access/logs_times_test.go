package access

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers/logs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestLogTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, o := newServer(t)
		dir, start := filepath.Join(o.dir, "logs"), time.Now()
		write := func(texts ...string) {
			w := logs.Open(dir, "web", "stdout", 9, 10)
			defer w.Close()
			for _, text := range texts {
				time.Sleep(time.Second)
				fmt.Fprint(w, text)
			}
		}
		write("old\n") // as an older shim writes it
		if err := os.Mkdir(filepath.Join(dir, logs.TimesDir), 0o755); err != nil {
			t.Fatal(err)
		}
		write("a\nb", "b\nlong line\n", "c\n")
		write("d\n")
		since := func(seconds int) *timestamppb.Timestamp {
			return timestamppb.New(start.Add(time.Duration(seconds) * time.Second))
		}
		for want, req := range map[string]*berthv1.LogsRequest{
			"[notice]-:old\n2:a\nbb\n3:l3:ong line\n4:c4:\n5:d\n": {Timestamps: true},
			"3:l3:ong line\n4:c4:\n5:d\n":                         {Since: since(3)},
			"5:d\n":                                               {Since: since(3), TailLines: 1},
			"4:c4:\n5:d\n":                                        {Since: since(4), TailLines: 100},
			"":                                                    {Since: since(6)},
		} {
			frames, _ := serve(t, s, logsOrder(req))
			var got strings.Builder
			for _, f := range frames {
				switch log := f.GetLog(); {
				case log.GetNotice() != "":
					got.WriteString("[notice]")
				case log.GetTime() == nil:
					fmt.Fprintf(&got, "-:%s", log.GetData())
				default:
					fmt.Fprintf(&got, "%.0f:%s", log.GetTime().AsTime().Sub(start).Seconds(), log.GetData())
				}
			}
			if got.String() != want {
				t.Errorf("%v:\ngot  %q\nwant %q", req, got.String(), want)
			}
		}
	})
}

// Without recorded times, since selects whole files by their last write.
func TestSinceWithoutTimes(t *testing.T) {
	s, o := newServer(t)
	for i, age := range []time.Duration{time.Hour, 0} {
		name := filepath.Join(o.dir, "logs", fmt.Sprint("web.stdout.", i))
		if err := os.WriteFile(name, fmt.Appendf(nil, "file %d\n", i), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(name, time.Time{}, time.Now().Add(-age)); err != nil {
			t.Fatal(err)
		}
	}
	frames, _ := serve(t, s, logsOrder(&berthv1.LogsRequest{Since: timestamppb.New(time.Now().Add(-30 * time.Minute))}))
	if got := text(frames); !strings.HasPrefix(got, "[some output has no recorded time") || !strings.HasSuffix(got, "]file 1\n") {
		t.Errorf("got %q", got)
	}
}
