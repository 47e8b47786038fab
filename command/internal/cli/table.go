package cli

import (
	"github.com/berthd/berth/command/internal/ui"
)

// Table declares how a list is printed as text, with one row for each item.
type Table[T any] struct {
	// Empty, if set, is printed in place of a table without rows. EmptyNote is like Empty, but goes to standard error.
	Empty, EmptyNote string
	Columns          []ui.Column
	// Row returns one string, number or ui.Cell per column. Control characters are replaced.
	Row func(T) []any
}

// Print prints items as a table.
func (t Table[T]) Print(a *App, items []T) {
	switch {
	case len(items) == 0 && t.Empty != "":
		a.Printf("%s\n", t.Empty)
	case len(items) == 0 && t.EmptyNote != "":
		a.Note("%s", t.EmptyNote)
	default:
		table := ui.NewTable(t.Columns...)
		for _, item := range items {
			table.Add(t.Row(item)...)
		}
		a.Table(table)
	}
}

// Printer returns Print for an invocation.
func (t Table[T]) Printer(a *App) func([]T) {
	return func(items []T) { t.Print(a, items) }
}

// Section prints items as a part of a status: after a blank line, and only if there are any.
func (t Table[T]) Section(a *App, items []T) {
	if len(items) > 0 {
		a.Printf("\n")
		t.Print(a, items)
	}
}

// Show prints items in the structured format that the flags select, or else as a table.
func (t Table[T]) Show(a *App, items []T) error {
	return ShowList(a, items, func() { t.Print(a, items) })
}
