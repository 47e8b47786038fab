package backup

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// A cache directory holds the checksums of disks, and a directory of restic's metadata for each namespace.

const (
	metadataPrefix = "restic-"
	// cacheGrace keeps a namespace's metadata between the commands of one operation.
	cacheGrace = 5 * time.Minute
)

// cacheUsers counts the restic processes that use each directory. restic can hang if its cache is removed.
var cacheUsers = struct {
	sync.Mutex
	count map[string]int
}{count: map[string]int{}}

// useCache returns the directory of the namespace's metadata, and protects it from TrimCache until release is called.
func (r *Repository) useCache() (dir string, release func()) {
	dir = filepath.Join(r.cacheDir, metadataPrefix+r.namespace)
	cacheUsers.Lock()
	defer cacheUsers.Unlock()
	cacheUsers.count[dir]++
	return dir, func() {
		cacheUsers.Lock()
		defer cacheUsers.Unlock()
		_ = os.Chtimes(dir, time.Time{}, time.Now()) // missing if restic could not open the repository
		if cacheUsers.count[dir]--; cacheUsers.count[dir] == 0 {
			delete(cacheUsers.count, dir)
		}
	}
}

// TrimCache removes restic's unused metadata from a cache directory, except that of the namespaces in keep.
// This includes the directories of feature level 3, which are named after repository IDs.
func TrimCache(cacheDir string, keep map[string]bool) {
	cacheUsers.Lock()
	defer cacheUsers.Unlock()
	evict(cacheDir, func(info os.FileInfo) bool {
		name := info.Name()
		return info.IsDir() && name != sumsDir && !keep[strings.TrimPrefix(name, metadataPrefix)] &&
			cacheUsers.count[filepath.Join(cacheDir, name)] == 0 && time.Since(info.ModTime()) > cacheGrace
	})
}

func evict(dir string, match func(os.FileInfo) bool) {
	entries, _ := os.ReadDir(dir) // missing before the first backup
	for _, e := range entries {
		if info, err := e.Info(); err == nil && match(info) {
			_ = os.RemoveAll(filepath.Join(dir, e.Name()))
		}
	}
}
