package access

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Each frame's cursor selects exactly the output after that frame.
func TestLogCursors(t *testing.T) {
	s, o := newServer(t)
	read := func(cursor string, timed bool) (data string, frames []*berthv1.StreamFrame) {
		frames, _ = serve(t, s, logsOrder(&berthv1.LogsRequest{Cursor: &cursor, TailLines: 2, Timestamps: timed}))
		for _, f := range frames {
			data += string(f.GetLog().GetData())
		}
		return data, frames
	}
	_, empty := read("", false)
	prefix, tail := filepath.Join(o.dir, "logs", "web.stdout."), strings.Repeat("b", 2*chunkSize)+"\n"
	if err := errors.Join(os.WriteFile(prefix+"0", []byte("a\n"+tail), 0o644), os.WriteFile(prefix+"1", []byte("c\n"), 0o644)); err != nil {
		t.Fatal(err)
	}
	if got, _ := read(empty[0].GetLog().GetCursor(), false); got != "a\n"+tail+"c\n" {
		t.Errorf("the cursor of an empty log selects only %d bytes", len(got))
	}
	for _, timed := range []bool{false, true} {
		rest, frames := read("", timed)
		if rest != tail+"c\n" {
			t.Fatalf("an empty cursor selects %d bytes instead of the tail", len(rest))
		}
		for _, f := range frames {
			rest = rest[len(f.GetLog().GetData()):]
			if got, _ := read(f.GetLog().GetCursor(), timed); got != rest {
				t.Errorf("cursor %q selects %d bytes, want %d", f.GetLog().GetCursor(), len(got), len(rest))
			}
		}
	}
	if err := os.Remove(prefix + "0"); err != nil {
		t.Fatal(err)
	}
	for cursor, want := range map[string]string{"0:2": "[" + noticeSkipped + "]c\n", "1:9": "[the log was truncated]c\n"} {
		if _, frames := read(cursor, false); text(frames) != want {
			t.Errorf("cursor %q selects %q, want %q", cursor, text(frames), want)
		}
	}
	for _, cursor := range []string{"x", "1", "1:-1", "99999999999999999999:0"} {
		if _, last := serve(t, s, logsOrder(&berthv1.LogsRequest{Cursor: proto.String(cursor)})); last.GetProblem().GetField() != "cursor" {
			t.Errorf("cursor %q: %v", cursor, last)
		}
	}
}
