package imagepeer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
)

// maxBlobs is the number of blobs that a node serves. The servers refuse longer lists.
const maxBlobs = 1024

// record is the file that lets the next agent process serve a complete blob.
type record struct {
	Driver string    `json:"driver"`
	Digest string    `json:"digest"`
	Size   int64     `json:"size"`
	Sums   []byte    `json:"sums"`
	Added  time.Time `json:"added"`
}

func (n *Node) recordPath(b *blob) string {
	return filepath.Join(n.cfg.Dir, hex.EncodeToString(b.swarm))
}

// load reads the records, and deletes all other files.
func (n *Node) load() {
	entries, _ := os.ReadDir(n.cfg.Dir) // without records, the node shares only new downloads
	for _, entry := range entries {
		var r record
		path := filepath.Join(n.cfg.Dir, entry.Name())
		swarm, _ := hex.DecodeString(entry.Name())
		data, _ := os.ReadFile(path)
		if len(swarm) != sha256.Size || json.Unmarshal(data, &r) != nil || r.Size < 0 ||
			int64(len(r.Sums)) != (r.Size/chunkSize+1)*sha256.Size || len(n.blobs) == maxBlobs {
			_ = os.Remove(path)
			continue
		}
		n.blobs[string(swarm)] = &blob{
			swarm: swarm, driver: r.Driver, digest: r.Digest, added: r.Added, sums: r.Sums, size: r.Size, complete: true, grown: make(chan struct{}),
		}
	}
}

func (n *Node) list() []*blob {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.blobs))
}

// share starts to serve a new download, and reports whether it could. The download replaces a
// complete blob of the same swarm, which the driver must have lost, or the oldest one of a full list.
func (n *Node) share(b *blob) bool {
	spool, err := os.CreateTemp(n.cfg.Dir, "spool-")
	if err != nil {
		n.cfg.Log.Warn("cannot share an image with peers", "digest", b.digest, "error", err)
		return false
	}
	_ = os.Remove(spool.Name()) // otherwise load deletes it
	b.spool, b.grown, b.added = spool, make(chan struct{}), time.Now()
	n.mu.Lock()
	old := n.blobs[string(b.swarm)]
	if old == nil && len(n.blobs) >= maxBlobs {
		old = slices.MinFunc(slices.Collect(maps.Values(n.blobs)), func(x, y *blob) int { return x.added.Compare(y.added) })
	}
	shared := old == nil || old.isComplete()
	if shared {
		if old != nil {
			delete(n.blobs, string(old.swarm))
		}
		n.blobs[string(b.swarm)] = b
	}
	n.mu.Unlock()
	switch {
	case !shared:
		_ = spool.Close()
	case old != nil:
		_ = os.Remove(n.recordPath(old))
	}
	n.notify()
	return shared
}

// keep continues to serve a finished download from the driver's store, if the driver has it.
func (n *Node) keep(ctx context.Context, b *blob) {
	if !b.isComplete() || n.isLost(ctx, b) {
		n.drop(b)
		return
	}
	b.closeSpool(false)
	if err := jsonfile.Write(n.recordPath(b), record{Driver: b.driver, Digest: b.digest, Size: b.size, Sums: b.sums, Added: b.added}, 0o600, atomicfile.NoSync); err != nil {
		n.cfg.Log.Warn("cannot record a shared image; it is shared until the agent restarts", "digest", b.digest, "error", err)
	}
	n.notify()
}

// drop stops serving a blob.
func (n *Node) drop(b *blob) {
	b.closeSpool(true)
	n.mu.Lock()
	current := n.blobs[string(b.swarm)] == b
	if current {
		delete(n.blobs, string(b.swarm))
	}
	n.mu.Unlock()
	if current {
		_ = os.Remove(n.recordPath(b))
		n.notify()
	}
}

// open opens a blob in its driver's store.
func (n *Node) open(ctx context.Context, b *blob) (drivers.BlobReader, error) {
	store := n.cfg.Store(b.driver)
	if store == nil {
		return nil, problem.New(problem.NotFound, "", "driver %s stores no blobs", b.driver)
	}
	return store.OpenBlob(ctx, b.digest)
}

// isLost reports whether a blob's driver is known not to have it.
func (n *Node) isLost(ctx context.Context, b *blob) bool {
	ctx, cancel := context.WithTimeout(ctx, n.limits.frame)
	defer cancel()
	r, err := n.open(ctx, b)
	if err == nil {
		_ = r.Close()
	}
	return problem.Is(err, problem.NotFound)
}

// prune drops the blobs that the drivers have garbage-collected.
func (n *Node) prune(ctx context.Context) {
	for _, b := range n.list() {
		if first, _ := b.chunk(0); first != nil && first.spool == nil && ctx.Err() == nil && n.isLost(ctx, b) {
			n.drop(b)
		}
	}
}
