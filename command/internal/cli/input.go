package cli

import (
	"io"
	"os"
)

// ReadInput returns at most limit bytes of the named file, or of standard input if name is "-".
func (a *App) ReadInput(name string, limit int64) ([]byte, error) {
	if name == "-" {
		return io.ReadAll(io.LimitReader(a.In, limit))
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit))
}
