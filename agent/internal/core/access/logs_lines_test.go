package access

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/berthd/berth/drivers/logs"
)

func TestReadLinesReturnsEveryLineOnce(t *testing.T) {
	s, o := newServer(t)
	rapid.Check(t, func(t *rapid.T) {
		dir := filepath.Join(o.dir, "logs")
		old, _ := filepath.Glob(filepath.Join(dir, "web.*"))
		for _, name := range old {
			os.Remove(name)
		}
		o.ended.Store(false)
		w := logs.Open(dir, "web", "stdout", 1000, rapid.Int64Range(7, 50).Draw(t, "file size"))
		var got []string
		var position LogPosition
		read := func() (n int) {
			lines, next, err := s.ReadLines("a1", "web", "stdout", position, rapid.IntRange(1, 2000).Draw(t, "limit"))
			if err != nil {
				t.Fatal(err)
			}
			for _, line := range lines {
				got = append(got, string(line.Text))
			}
			position = next
			return len(lines)
		}
		writes := append(rapid.SliceOfN(rapid.StringOfN(rapid.RuneFrom([]rune("ab\n")), 0, 20, -1), 0, 8).Draw(t, "writes"), "end")
		for _, text := range writes {
			w.Write([]byte(text))
			read()
		}
		w.Close()
		for o.ended.Store(true); read() > 0; {
		}
		if want := strings.Split(strings.Join(writes, ""), "\n"); !slices.Equal(got, want) {
			t.Fatalf("read %q, want %q", got, want)
		}
	})
}
