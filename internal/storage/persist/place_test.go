package persist

import (
	"path/filepath"
	"strings"
	"testing"
)

// No name escapes the storage, and no two tasks share a directory.
func TestPlace(t *testing.T) {
	seen := map[string]bool{}
	for _, parts := range [][3]string{{"db", "g", "vm"}, {"db/g.0", "vm", "x"}, {"..", "..", ".."}, {".", "g", "vm"}, {"%2E", "g", "vm"}, {"", "g", "vm"}} {
		place := Place("default", parts[0], parts[1], 0, parts[2])
		if seen[place] || !filepath.IsLocal(place) || strings.Count(place, "/") != 3 {
			t.Errorf("%q maps to %q", parts, place)
		}
		seen[place] = true
	}
}
