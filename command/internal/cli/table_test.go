package cli

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/ui"
)

type fruit struct {
	Name string `json:"name"`
}

var fruitTable = Table[fruit]{
	EmptyNote: "No fruit.",
	Columns:   []ui.Column{{Title: "PRICE", Omit: true}, {Title: "NAME"}},
	Row:       func(f fruit) []any { return []any{1, f.Name} },
}

func TestTable(t *testing.T) {
	figs := []fruit{{"fig"}}
	show := func(a *App, items []fruit) {
		if err := fruitTable.Show(a, items); err != nil {
			t.Error(err)
		}
	}
	for name, c := range map[string]struct {
		do        func(*App, []fruit)
		items     []fruit
		json      bool
		out, note string
	}{
		"rows":          {do: show, items: figs, out: "NAME\nfig\n"},
		"empty":         {do: show, note: "No fruit.\n"},
		"JSON":          {do: show, items: figs, json: true, out: "[\n  {\n    \"name\": \"fig\"\n  }\n]\n"},
		"empty JSON":    {do: show, json: true, out: "[]\n"},
		"section":       {do: fruitTable.Section, items: figs, out: "\nNAME\nfig\n"},
		"empty section": {do: fruitTable.Section},
	} {
		var out, note bytes.Buffer
		c.do(&App{Streams: Streams{Out: &out, Err: &note}, Output: Output{JSON: c.json}}, c.items)
		if out.String() != c.out || note.String() != c.note {
			t.Errorf("%s: printed %q and %q, want %q and %q", name, &out, &note, c.out, c.note)
		}
	}
}

func TestUnwritableTableFailsTheCommand(t *testing.T) {
	var note bytes.Buffer
	r, w := io.Pipe()
	_ = r.Close()
	a := New(Streams{Out: w, Err: &note, Getenv: func(string) string { return "" }})
	cmd := a.Leaf("list", "", "", func(context.Context, []string) error { return fruitTable.Show(a, []fruit{{"fig"}}) })
	cmd.SetArgs([]string{})
	if code := a.Execute(t.Context(), cmd); code != ExitError || !strings.Contains(note.String(), "closed pipe") {
		t.Errorf("exit code %d with %q, want %d with the cause", code, &note, ExitError)
	}
}
