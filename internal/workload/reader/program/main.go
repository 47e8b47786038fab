// Berth-reader reads Compose files and workbooks for berth. See package reader.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/berthd/berth/internal/workload/convert"
	"github.com/berthd/berth/internal/workload/reader"
	"github.com/berthd/berth/internal/workload/sheet"
)

func main() {
	err := errors.New("berth starts this program; do not run it directly")
	switch os.Args[len(os.Args)-1] {
	case reader.Compose:
		err = reader.Serve(func(in convert.Input) (convert.Translation, error) {
			return convert.FromCompose(context.Background(), in)
		})
	case reader.Workbook:
		err = reader.Serve(sheet.ReadWorkbook)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "berth-reader:", err)
		os.Exit(1)
	}
}
