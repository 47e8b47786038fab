package backup

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

// A cache directory holds the checksums of disks, and for each namespace a directory with restic's metadata and the records of snapshots.

const (
	metadataPrefix = "berth-metadata-"
	// cacheGrace keeps a namespace's metadata between the commands of one operation.
	cacheGrace = 5 * time.Minute
)

// metadataName matches the directories of metadata. Those of feature level 3 are named after repository IDs.
// The cache may be a link to a disk with other data.
var metadataName = regexp.MustCompile(`^(` + metadataPrefix + `[^.]+|[0-9a-f]{64})(\.old)*$`)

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
// It also removes the checksums of earlier releases.
func TrimCache(cacheDir string, keep map[string]bool) {
	removeUnsafeSums(cacheDir)
	entries, _ := os.ReadDir(cacheDir) // missing before the first backup
	for _, e := range entries {
		dir := filepath.Join(cacheDir, e.Name())
		if e.IsDir() && metadataName.MatchString(e.Name()) && !keep[strings.TrimPrefix(e.Name(), metadataPrefix)] && renameUnused(dir, dir+".old") {
			_ = os.RemoveAll(dir + ".old") // the next call finds any remainder
		}
	}
}

// renameUnused renames a directory unless it is in use, so that no backup has to wait for its deletion.
func renameUnused(dir, to string) bool {
	cacheUsers.Lock()
	defer cacheUsers.Unlock()
	info, err := os.Stat(dir)
	return err == nil && cacheUsers.count[dir] == 0 && time.Since(info.ModTime()) > cacheGrace && os.Rename(dir, to) == nil
}
