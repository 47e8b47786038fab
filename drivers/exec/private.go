package exec

import (
	"path/filepath"
	"slices"
	"strings"
)

// sharedDirs hold the files of many programs. The agent's files in them are hidden one by one.
var sharedDirs = []string{"/etc", "/usr", "/usr/local", "/usr/local/etc"}

// hiddenPaths returns the private paths that a task would see among the host's entries, without symlinks. A
// directory precedes its contents.
func hiddenPaths(private, entries []string) (hidden []string) {
	for _, path := range private {
		if path == "" {
			continue
		}
		path, _ = filepath.Abs(path) // the error makes the next call fail
		resolved, err := filepath.EvalSymlinks(path)
		top, _, _ := strings.Cut(strings.TrimPrefix(resolved, "/"), "/")
		if err == nil && slices.Contains(entries, top) && !slices.Contains(sharedDirs, resolved) {
			hidden = append(hidden, resolved)
		}
	}
	slices.Sort(hidden)
	return slices.Compact(hidden)
}
