// Package reader runs berth-reader, the embedded program that reads Compose files and workbooks. Their libraries
// would otherwise be initialized by every berth process (docs/adr/0018).
package reader

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/berthd/berth/internal/memfd"
)

const name = "berth-reader"

// The formats, which are the program's only argument.
const (
	Compose  = "compose"
	Workbook = "workbook"
)

// slots bounds the memory that a server spends on copies of the program.
var slots = make(chan struct{}, 4)

type response[R any] struct {
	Result R
	Error  string
}

// Serve answers one request on the standard streams.
func Serve[Q, R any](read func(Q) (R, error)) error {
	var q Q
	if err := gob.NewDecoder(os.Stdin).Decode(&q); err != nil {
		return err
	}
	result, err := read(q)
	r := response[R]{Result: result}
	if err != nil {
		r.Error = err.Error()
	}
	return gob.NewEncoder(os.Stdout).Encode(r)
}

// Call passes a request to the program. Of the format's error, only the text remains.
func Call[R any](ctx context.Context, format string, request any) (R, error) {
	var in, out bytes.Buffer
	var r response[R]
	err := gob.NewEncoder(&in).Encode(request)
	if err == nil {
		err = withProgram(func(path string) error {
			cmd := exec.CommandContext(ctx, path, format)
			cmd.Stdin, cmd.Stdout, cmd.Stderr = &in, &out, os.Stderr
			return cmd.Run()
		})
	}
	if err == nil {
		err = gob.NewDecoder(&out).Decode(&r)
	}
	if err != nil {
		return r.Result, fmt.Errorf("running the embedded program %s: %w", name, err)
	} else if r.Error != "" {
		return r.Result, errors.New(r.Error)
	}
	return r.Result, nil
}

// withProgram calls run with the program in memory or, if that cannot be executed, in a temporary file.
func withProgram(run func(path string) error) error {
	slots <- struct{}{}
	defer func() { <-slots }()
	if f, err := memfd.Executable(name, embedded); err == nil {
		defer f.Close()
		if err := run(memfd.Path(f)); !errors.As(err, new(*os.PathError)) {
			return err
		}
	}
	dir, err := os.MkdirTemp("", name)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(embedded), 0o700); err != nil {
		return err
	}
	return run(path)
}
