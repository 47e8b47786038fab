package convert

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/jobspec"
)

// overrideFiles returns the files to merge into the main file: those in opts or, as in docker compose
// up, the override file next to a main file with a default name.
func overrideFiles(opts Options) ([]jobspec.File, error) {
	base := filepath.Base(opts.Filename)
	stem := strings.TrimSuffix(base, filepath.Ext(base))
	if len(opts.Overrides) > 0 || opts.Dir == "" || stem != "compose" && stem != "docker-compose" {
		return opts.Overrides, nil
	}
	for _, name := range []string{"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"} {
		name = filepath.Join(opts.Dir, name)
		if data, err := readLimited(name); err == nil {
			return []jobspec.File{{Name: name, Data: data}}, nil
		} else if !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil, nil
}
