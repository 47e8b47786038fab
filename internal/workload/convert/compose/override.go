package compose

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// overrideFiles returns the files to merge into the main file: those in opts or, as in docker compose
// up, the rest of COMPOSE_FILE or the override file next to a main file with a default name.
func (s *composeSource) overrideFiles(opts translate.Options, env types.Mapping) ([]jobspec.File, error) {
	if names := listedFiles(opts.Dir, env); len(names) > 0 && len(opts.Overrides) == 0 && opts.Dir != "" {
		return s.readListed(opts, names)
	}
	base := filepath.Base(opts.Filename)
	stem := strings.TrimSuffix(base, filepath.Ext(base))
	if len(opts.Overrides) > 0 || opts.Dir == "" || stem != "compose" && stem != "docker-compose" {
		return opts.Overrides, nil
	}
	for _, name := range []string{"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"} {
		name = filepath.Join(opts.Dir, name)
		if data, err := readLimited(opts.Uploaded, name); err == nil {
			return []jobspec.File{{Name: name, Data: data}}, nil
		} else if !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil, nil
}

// listedFiles returns the paths in COMPOSE_FILE.
func listedFiles(dir string, env types.Mapping) (names []string) {
	for name := range strings.SplitSeq(env["COMPOSE_FILE"], cmp.Or(env["COMPOSE_PATH_SEPARATOR"], ":")) {
		if filepath.IsAbs(name) {
			names = append(names, filepath.Clean(name))
		} else if name != "" {
			names = append(names, filepath.Join(dir, name))
		}
	}
	return names
}

// maxListedFiles limits COMPOSE_FILE before its files are read.
const maxListedFiles = 64

// readListed reads the files that follow the main file in COMPOSE_FILE. If the list starts with
// another file, the main file is read alone, as with docker compose -f.
func (s *composeSource) readListed(opts translate.Options, names []string) (files []jobspec.File, err error) {
	if len(names) > maxListedFiles {
		return nil, fmt.Errorf("COMPOSE_FILE lists more than %d files", maxListedFiles)
	}
	base := filepath.Base(opts.Filename)
	main, err := filepath.Abs(filepath.Join(opts.Dir, base))
	if err != nil {
		return nil, err
	}
	if first, _ := filepath.Abs(names[0]); first != main { // Abs has just succeeded
		if slices.Contains(composeFileNames, base) || slices.Contains(names, filepath.Join(opts.Dir, base)) {
			s.unread = names
		}
		return nil, nil
	}
	s.listed = true
	for _, name := range names[1:] {
		data, err := readLimited(opts.Uploaded, name)
		if err != nil {
			return nil, fmt.Errorf("COMPOSE_FILE: %s: %w", name, err)
		}
		files = append(files, jobspec.File{Name: name, Data: data})
	}
	return files, nil
}

func (s *composeSource) unreadStep() string {
	command := "berth job convert"
	for _, name := range s.unread {
		command += " " + shellescape.Quote(name)
	}
	return "COMPOSE_FILE starts with another file, so it is not applied; to convert the project that it lists, run: " + command
}
