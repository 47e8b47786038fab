package sheet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/berthd/berth/internal/lib/program"
)

// WorkbookReader is the name of the helper process in berth-tools that reads a workbook, which takes a large library.
// The helper reads an Input and prints a Result, both as JSON.
const WorkbookReader = "berth-workbook-reader"

// Result holds the rows of a workbook, or the reason why it is invalid.
type Result struct {
	Rows  []Row
	Error string
}

func readWorkbook(in Input) ([]Row, error) {
	cmd, err := program.Tools.Helper(context.Background(), WorkbookReader)
	if err != nil {
		return nil, err
	}
	request, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	cmd.Stdin = bytes.NewReader(request)
	var r Result
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &r)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the workbook with %s: %w", cmd.Path, err)
	case r.Error != "":
		return nil, errors.New(r.Error)
	}
	return r.Rows, nil
}
