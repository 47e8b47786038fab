// Package jsonfile reads and writes the small JSON records that daemons keep next to their data.
package jsonfile

import (
	"encoding/json"
	"io/fs"
	"os"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// Read decodes the file at path into v. The error for a missing file matches fs.ErrNotExist.
func Read(path string, v any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}

// Write atomically replaces the file at path with v and a newline. It writes nothing if v cannot be encoded.
func Write(path string, v any, mode fs.FileMode, durability atomicfile.Durability) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, append(data, '\n'), mode, durability)
}
