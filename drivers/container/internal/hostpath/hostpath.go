// Package hostpath checks the host paths in a job against the directories that an agent allows.
package hostpath

import (
	"errors"
	"path/filepath"
)

// ErrNotAllowed means that a path is outside the allowed directories.
var ErrNotAllowed = errors.New("path is outside the allowed directories")

// Resolve returns path with symlinks resolved, if the result is in one of the allowed directories.
func Resolve(path string, allowed []string) (string, error) {
	resolved, resolveErr := filepath.EvalSymlinks(path)
	for _, dir := range allowed {
		if resolveErr != nil && contains(dir, path) {
			return "", resolveErr
		}
		if dir, err := filepath.EvalSymlinks(dir); err == nil && contains(dir, resolved) {
			return resolved, nil
		}
	}
	return "", ErrNotAllowed
}

func contains(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsAbs(path) && filepath.IsLocal(rel)
}
