package cli

import (
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PrintDiff prints changed fields: + added, - removed, ~ modified.
func (a *App) PrintDiff(diff []*berthv1.FieldDiff) {
	for _, d := range diff {
		switch d.GetKind() {
		case berthv1.FieldDiff_added:
			a.Printf("  %s\n", a.Paint(ui.Good, "+ "+formatField(d.GetPath(), d.GetNew())))
		case berthv1.FieldDiff_removed:
			a.Printf("  %s\n", a.Paint(ui.Bad, "- "+formatField(d.GetPath(), d.GetOld())))
		default:
			a.Printf("  %s\n", a.Paint(ui.Warn, "~ "+d.GetPath()+" = "+ui.OneLine(d.GetOld())+" -> "+ui.OneLine(d.GetNew())))
		}
	}
}

// formatField formats a field and its value. Blocks have no value.
func formatField(path, value string) string {
	if value == "" {
		return path
	}
	return path + " = " + ui.OneLine(value)
}
