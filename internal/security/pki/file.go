package pki

import (
	"path/filepath"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// WriteFile atomically and durably replaces a file that only its owner can read.
func WriteFile(path string, data []byte) error {
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600, atomicfile.SyncDir)
}
