//go:build !shim

package sheet

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/xuri/excelize/v2"
)

// maxUnpacked bounds the unpacked size of a workbook.
const maxUnpacked = 4 * MaxBytes

// ReadWorkbook reads a workbook in this process.
func ReadWorkbook(in Input) ([]Row, error) { return in.rows(readTable) }

// readTable returns the header and records of the one visible worksheet that has a header.
// Cells are read as the spreadsheet displays them.
func readTable(data []byte, columns []string) ([]record, error) {
	book, err := excelize.OpenReader(bytes.NewReader(data), excelize.Options{UnzipSizeLimit: maxUnpacked, ShortDatePattern: "yyyy-mm-dd"})
	if err != nil {
		return nil, fmt.Errorf("the file is not a readable .xlsx workbook (%w); save it as .xlsx or CSV", err)
	}
	defer book.Close()
	var table []record
	var chosen string
	for _, name := range book.GetSheetList() {
		if visible, _ := book.GetSheetVisible(name); !visible {
			continue
		}
		records, err := readWorksheet(book, name)
		if err != nil {
			return nil, fmt.Errorf("worksheet %q: %w", name, err)
		}
		switch header, matches := findHeader(records, columns); {
		case matches > 0 && chosen != "":
			return nil, fmt.Errorf("worksheets %q and %q both contain a table; hide or delete one", chosen, name)
		case matches > 0:
			if table, err = fillMerged(book, name, records[header:]); err != nil {
				return nil, fmt.Errorf("worksheet %q: %w", name, err)
			}
			chosen = name
		case table == nil:
			table = records // so that the error names its unknown columns
		}
	}
	return table, nil
}

func readWorksheet(book *excelize.File, name string) (records []record, err error) {
	rows, err := book.Rows(name)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for line := 1; rows.Next(); line++ {
		cells, err := rows.Columns()
		if err != nil {
			return nil, err
		}
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		if records, err = appendRecord(records, line, cells); err != nil {
			return nil, err
		}
	}
	return records, rows.Error()
}
