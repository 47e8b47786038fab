package command

import (
	"path/filepath"
	"slices"
	"strings"
)

// withSystemDirs appends the sbin directories to a PATH that lacks them, as it does under cron or
// after su without a hyphen. Most programs that doctor checks and the agent runs are there.
func withSystemDirs(path string) string {
	dirs := filepath.SplitList(path)
	for _, dir := range []string{"/usr/local/sbin", "/usr/sbin", "/sbin"} {
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return strings.Join(dirs, string(filepath.ListSeparator))
}
