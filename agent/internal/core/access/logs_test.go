package access

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A log request skips dangling links that are named like log files, and always terminates.
func TestLogsWithStrayFiles(t *testing.T) {
	const skipped = "[output was skipped: it was rotated away before it could be read]"
	for name, tc := range map[string]struct {
		files, dangling []int
		want            string
	}{
		"dangling last":   {files: []int{0}, dangling: []int{1}, want: "a\n"},
		"dangling first":  {files: []int{1}, dangling: []int{0}, want: "a\n"},
		"dangling middle": {files: []int{0, 3}, dangling: []int{1, 2}, want: "a\n" + skipped + "b\n"},
		"only dangling":   {dangling: []int{0, math.MaxInt}},
		"largest index":   {files: []int{math.MaxInt - 1, math.MaxInt}, want: "a\nb\n"},
	} {
		t.Run(name, func(t *testing.T) {
			s, o := newServer(t)
			o.ended.Store(true)
			path := func(n int) string { return filepath.Join(o.dir, "logs", fmt.Sprintf("web.stdout.%d", n)) }
			for i, n := range tc.files {
				if err := os.WriteFile(path(n), fmt.Appendf(nil, "%c\n", 'a'+i), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			for _, n := range tc.dangling {
				if err := os.Symlink("missing", path(n)); err != nil {
					t.Fatal(err)
				}
			}
			for _, req := range []*berthv1.LogsRequest{{}, {FromStart: true}, {TailLines: 10}, {Follow: true}} {
				if frames, last := serve(t, s, logsOrder(req)); text(frames) != tc.want || !last.GetDone() {
					t.Errorf("%v: got %q and %v, want %q", req, text(frames), last, tc.want)
				}
			}
		})
	}
}
