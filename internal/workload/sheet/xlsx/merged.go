package xlsx

import (
	"fmt"
	"slices"

	"github.com/xuri/excelize/v2"

	"github.com/berthd/berth/internal/workload/sheet"
)

// fillMerged gives every row of a merged range the value that the range displays. table starts
// with its header. A range that spans several columns of the table is an error, because its value
// cannot belong to all of them. Rows that are empty outside merged ranges stay omitted.
func fillMerged(book *excelize.File, name string, table []sheet.Record) ([]sheet.Record, error) {
	ranges, err := book.GetMergeCells(name, true)
	if err != nil {
		return nil, err
	}
	header := table[0]
	for _, merged := range ranges {
		left, top, errStart := excelize.CellNameToCoordinates(merged.GetStartAxis())
		right, bottom, errEnd := excelize.CellNameToCoordinates(merged.GetEndAxis())
		if errStart != nil || errEnd != nil {
			return nil, fmt.Errorf("invalid merged range %.40q", merged[0])
		}
		left, right, top, bottom = min(left, right), max(left, right), min(top, bottom), max(top, bottom)
		if bottom <= header.Line {
			continue // a title or a heading
		}
		first, found := slices.BinarySearchFunc(table, top, func(r sheet.Record, line int) int { return r.Line - line })
		var value string
		if found && top > header.Line && left <= len(table[first].Cells) {
			value = table[first].Cells[left-1]
		}
		headings := header.Cells[min(left-1, len(header.Cells)):min(right, len(header.Cells))]
		if named := slices.DeleteFunc(slices.Clone(headings), func(h string) bool { return !sheet.NonEmpty(h) }); len(named) > 1 && value != "" {
			return nil, fmt.Errorf("the merged cells %s span the columns %.80q and %.80q; unmerge them", merged[0], named[0], named[1])
		}
		for i := max(first, 1); i < len(table) && table[i].Line <= bottom; i++ {
			r := &table[i]
			clear(r.Cells[min(left-1, len(r.Cells)):min(right, len(r.Cells))]) // covered cells can keep hidden values
			if value != "" {
				r.Cells = append(r.Cells, make([]string, max(0, left-len(r.Cells)))...)
				r.Cells[left-1] = value
			}
		}
	}
	return slices.DeleteFunc(table, func(r sheet.Record) bool { return !slices.ContainsFunc(r.Cells, sheet.NonEmpty) }), nil
}
