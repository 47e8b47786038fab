// Package sim implements the berth sim commands: it reads their input files, runs the
// simulations and formats the results. Package command defines their flags and help.
package sim

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/berthd/berth/command/internal/ui"
)

// Output is where a command prints its result.
type Output struct {
	W    io.Writer
	JSON bool
	// Table renders a table to W.
	Table func(*ui.Table)
}

func (o Output) printf(format string, args ...any) { fmt.Fprintf(o.W, format, args...) }

func (o Output) printJSON(v any) error {
	enc := json.NewEncoder(o.W)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// table renders t, followed by a formatted summary.
func (o Output) table(t *ui.Table, format string, args ...any) {
	o.Table(t)
	o.printf(format, args...)
}

// newTable returns a table whose first textColumns columns are left-aligned. The rest hold numbers.
func newTable(textColumns int, titles ...string) *ui.Table {
	columns := make([]ui.Column, len(titles))
	for i, title := range titles {
		columns[i] = ui.Column{Title: title, Right: i >= textColumns}
	}
	return ui.NewTable(columns...)
}

func percent(value float64, decimals int) string { return fmt.Sprintf("%.*f %%", decimals, value) }
