package persist

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
)

// Place returns a task's directory relative to any shared storage. Characters that are special in paths
// are escaped.
func Place(namespace, job, group string, index uint32, task string) string {
	parts := []string{namespace, job, fmt.Sprintf("%s.%d", group, index), task}
	for i, part := range parts {
		if parts[i] = url.PathEscape(part); strings.Trim(part, ".") == "" {
			parts[i] = "%2E" + part
		}
	}
	return filepath.Join(parts...)
}
