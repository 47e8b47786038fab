package cli

import "github.com/berthd/berth/internal/lib/smallfile"

// ReadInput returns the content of the named file, or of standard input if name is "-". It fails if that exceeds limit bytes.
func (a *App) ReadInput(name string, limit int64) ([]byte, error) {
	if name == "-" {
		return smallfile.ReadAll(a.In, limit)
	}
	return smallfile.Read(name, limit)
}
