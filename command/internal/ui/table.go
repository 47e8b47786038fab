package ui

import (
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// Column describes a table column.
type Column struct {
	Title string
	// Drop orders the removal of columns from a table that is too wide, highest first. A column
	// with 0 is never removed.
	Drop int
	// Shrink is the minimum width to which text may be truncated. 0 disables truncation.
	Shrink int
	// Right aligns the column to the right.
	Right bool
	// Omit leaves out a column that does not apply to this list. Rows still have a cell for it.
	Omit bool
}

// Number returns a right-aligned column.
func Number(title string, drop int) Column { return Column{Title: title, Right: true, Drop: drop} }

// Cell is a styled table entry.
type Cell struct {
	Text  string
	Style Style
}

// Table is a text table that adapts to the terminal width.
type Table struct {
	Columns []Column
	rows    [][]Cell
}

// NewTable returns an empty table.
func NewTable(columns ...Column) *Table { return &Table{Columns: columns} }

// Add appends a row with one string, number or Cell per column.
func (t *Table) Add(values ...any) {
	row := make([]Cell, len(t.Columns))
	for i := range row {
		switch v := values[i].(type) {
		case Cell:
			row[i] = v
		default:
			row[i] = Cell{Text: fmt.Sprint(v)}
		}
		row[i].Text = OneLine(row[i].Text)
	}
	t.rows = append(t.rows, row)
}

// AddTable appends the rows of a table that lacks t's first column, and sets that column to first.
func (t *Table) AddTable(first string, other *Table) {
	for _, row := range other.rows {
		t.rows = append(t.rows, append([]Cell{{Text: first}}, row...))
	}
}

// Status returns a cell in the colour of status.
func Status(status string) Cell { return Cell{Text: status, Style: StatusStyle(status)} }

const gap = 2 // characters between columns

// Render writes the table, truncating and dropping columns as permitted to fit in width
// characters. A width of 0 means no limit.
func (t *Table) Render(w io.Writer, width int, paint func(Style, string) string) error {
	widths := t.fit(width)
	var b strings.Builder
	line := func(cellAt func(i int) Cell) {
		var l strings.Builder
		for i, width := range widths {
			if width < 0 {
				continue
			}
			c := cellAt(i)
			shown := Truncate(c.Text, width)
			pad := strings.Repeat(" ", width-utf8.RuneCountInString(shown))
			if shown != "" {
				shown = paint(c.Style, shown)
			}
			if t.Columns[i].Right {
				l.WriteString(pad + shown)
			} else {
				l.WriteString(shown + pad)
			}
			l.WriteString(strings.Repeat(" ", gap))
		}
		b.WriteString(strings.TrimRight(l.String(), " ") + "\n")
	}
	line(func(i int) Cell { return Cell{Text: t.Columns[i].Title, Style: Faint} })
	for _, row := range t.rows {
		line(func(i int) Cell { return row[i] })
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// fit returns the width of each column, or -1 for a dropped one. Empty droppable columns are
// always dropped; others only if truncation is not enough.
func (t *Table) fit(width int) []int {
	widths := make([]int, len(t.Columns))
	for i, c := range t.Columns {
		widths[i] = utf8.RuneCountInString(c.Title)
		for _, row := range t.rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i].Text))
		}
	}
	for i, c := range t.Columns {
		if c.Omit || c.Drop > 0 && t.empty(i) {
			widths[i] = -1
		}
	}
	if width <= 0 {
		return widths
	}
	natural := append([]int(nil), widths...)
	for {
		resetWidths(widths, natural)
		if t.shrinkTo(widths, width) {
			return widths
		}
		drop := -1
		for i, c := range t.Columns {
			if widths[i] >= 0 && c.Drop > 0 && (drop < 0 || c.Drop > t.Columns[drop].Drop) {
				drop = i
			}
		}
		if drop < 0 {
			return widths
		}
		widths[drop] = -1
	}
}

// empty reports whether column i is blank in every row.
func (t *Table) empty(i int) bool {
	for _, row := range t.rows {
		if row[i].Text != "" {
			return false
		}
	}
	return true
}

// resetWidths resets the remaining columns to their natural widths.
func resetWidths(widths, natural []int) {
	for i := range widths {
		if widths[i] >= 0 {
			widths[i] = natural[i]
		}
	}
}

// shrinkTo narrows the widest shrinkable column until the line fits, and reports whether it does.
func (t *Table) shrinkTo(widths []int, width int) bool {
	for {
		total := -gap
		widest := -1
		for i, w := range widths {
			if w < 0 {
				continue
			}
			total += w + gap
			minWidth := max(t.Columns[i].Shrink, utf8.RuneCountInString(t.Columns[i].Title))
			if t.Columns[i].Shrink > 0 && w > minWidth && (widest < 0 || w > widths[widest]) {
				widest = i
			}
		}
		if total <= width {
			return true
		}
		if widest < 0 {
			return false
		}
		widths[widest] -= min(total-width, 1)
	}
}

// Truncate shortens s to width characters, ending in an ellipsis.
func Truncate(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	runes := []rune(s)
	if width <= 1 {
		return string(runes[:max(width, 0)])
	}
	return string(runes[:width-1]) + "…"
}
