//go:build shim

package sheet

import (
	"context"

	"github.com/berthd/berth/internal/reader"
)

// ReadWorkbook reads a workbook in berth-reader.
func ReadWorkbook(in Input) ([]Row, error) {
	return reader.Call[[]Row](context.Background(), reader.Workbook, in)
}
