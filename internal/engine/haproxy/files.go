package haproxy

import (
	"bytes"
	"context"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// Equal reports whether two configurations have the same files. other may be nil.
func (c *Config) Equal(other *Config) bool {
	return other != nil && c.Text == other.Text && maps.EqualFunc(c.Files, other.Files, bytes.Equal)
}

// Write stores the configuration in a directory, and deletes the files of earlier ones, among them old keys.
func (c *Config) Write(dir string) error {
	for name, content := range c.Files {
		path := filepath.Join(dir, name)
		if stored, err := os.ReadFile(path); err == nil && bytes.Equal(stored, content) {
			continue
		}
		if err := atomicfile.Write(path, content, 0o600, atomicfile.NoSync); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(filepath.Join(dir, ConfigFile), []byte(c.Text), 0o600, atomicfile.NoSync); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if _, used := c.Files[e.Name()]; !used && strings.HasPrefix(e.Name(), FilePrefix) {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
	return err
}

// Check has a program check the configuration, without changing the one that is stored in dir.
func (c *Config) Check(ctx context.Context, program, dir string) error {
	candidate := filepath.Join(dir, "candidate")
	if err := os.MkdirAll(candidate, 0o700); err != nil {
		return err
	}
	defer os.RemoveAll(candidate)
	for name := range c.Files { // saves space, and Write replaces those that differ
		_ = os.Link(filepath.Join(dir, name), filepath.Join(candidate, name))
	}
	if err := c.Write(candidate); err != nil {
		return err
	}
	return Check(ctx, program, candidate, ConfigFile)
}
