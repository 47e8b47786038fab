//go:build shim

package sheet

import (
	"context"

	"github.com/berthd/berth/internal/workload/reader"
)

// ReadWorkbook reads a workbook in berth-reader.
func ReadWorkbook(in Input) ([]Row, error) {
	return reader.Call[[]Row](context.Background(), reader.Workbook, in)
}
