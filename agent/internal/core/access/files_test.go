package access

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/core/runner"
)

// exitingAlloc is an allocation whose task exits between a reader reaching the end of a file and
// checking the allocation's state.
type exitingAlloc struct {
	*oneAlloc
	opened    bool
	lastWrite func()
}

func (e *exitingAlloc) Find(prefix string) (*runner.AllocInfo, error) {
	// The first lookup opens the directory. Later ones come from the end of the file.
	if e.opened && !e.ended.Swap(true) {
		e.lastWrite()
	}
	e.opened = true
	return e.oneAlloc.Find(prefix)
}

func TestFollowReadsTheLastWriteBeforeExit(t *testing.T) {
	s, o := newServer(t)
	f, err := os.Create(filepath.Join(o.dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	write := func(line string) {
		if _, err := f.WriteString(line); err != nil {
			t.Error(err)
		}
	}
	write("first\n")
	s.allocs = &exitingAlloc{oneAlloc: o, lastWrite: func() { write("last\n") }}

	order := readOrder("out")
	order.GetReadFile().Follow = true
	frames, last := serve(t, s, order)
	if got, want := text(frames), "first\nlast\n"; got != want || last.GetProblem() != nil {
		t.Errorf("followed %q (problem: %v), want %q", got, last.GetProblem(), want)
	}
}
