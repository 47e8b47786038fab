package agenttest

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	capacity = 1 << 30
	// fenceDelay is how long a fence takes, as if it waited for a lease.
	fenceDelay = 5 * time.Second
)

// backend is a Pool as one node sees it.
type backend struct {
	pool         *Pool
	node, nodeID string
}

var _ interface {
	storage.Backend
	storage.Stager
	storage.Lister
	storage.Snapshotter
	storage.Surveyor
	storage.Cloner
	storage.Fencer
	storage.Checker
} = backend{}

func keyOf(img storage.Image) string { return strings.TrimSuffix(img.ID+"."+img.Stage, ".") }

// do calls f with the pool's lock, if the node can reach the pool.
func (b backend) do(f func() error) error {
	b.pool.mu.Lock()
	defer b.pool.mu.Unlock()
	if b.pool.unreachable[b.node] {
		return problem.New(problem.Unavailable, "", "the storage is unreachable")
	}
	return f()
}

// with is do for an existing snapshot of an image, where "" is the current content.
func (b backend) with(img storage.Image, snapshot string, f func(*image, *os.File) error) error {
	return b.do(func() error {
		found := b.pool.images[keyOf(img)]
		if found == nil || found.files[snapshot] == nil {
			return problem.New(problem.NotFound, "", "%s does not exist", strings.TrimSuffix(img.ID+"@"+snapshot, "@"))
		}
		return f(found, found.files[snapshot])
	})
}

func (backend) Capabilities() storage.Capabilities {
	return storage.Capabilities{Shared: true, Zeroed: true}
}

func (b backend) Probe(context.Context) (storage.Usage, error) {
	return storage.Usage{Bytes: capacity}, b.do(func() error { return nil })
}

func (b backend) List(context.Context) (ids []string, err error) {
	err = b.do(func() error {
		for key := range b.pool.images {
			if !strings.Contains(key, ".") {
				ids = append(ids, key)
			}
		}
		return nil
	})
	return ids, err
}

// add creates an image with the content of from, which may be nil.
func (b backend) add(img storage.Image, from *os.File) error {
	f, err := newFile()
	if err != nil {
		return err
	}
	b.pool.images[keyOf(img)] = &image{files: map[string]*os.File{"": f}, writers: map[string]*writer{}, fenced: map[string]bool{}}
	return fill(f, from, img.Bytes)
}

func (b backend) Create(_ context.Context, img storage.Image) (map[string]string, error) {
	return nil, b.do(func() error { return b.add(img, nil) })
}

func (b backend) Clone(_ context.Context, img, source storage.Image, s storage.Snapshot) (map[string]string, error) {
	return nil, b.with(source, s.Name, func(_ *image, from *os.File) error { return b.add(img, from) })
}

func (b backend) Commit(_ context.Context, img storage.Image) error {
	return b.with(img, "", func(staged *image, _ *os.File) error {
		if b.pool.images[img.ID] != nil {
			return problem.New(problem.Exists, "", "%s already exists", img.ID)
		}
		delete(b.pool.images, keyOf(img))
		b.pool.images[img.ID] = staged
		return nil
	})
}

func (b backend) Stat(ctx context.Context, img storage.Image) (storage.Usage, error) {
	survey, err := b.Survey(ctx, img)
	return survey.Usage, err
}

func (b backend) Survey(_ context.Context, img storage.Image) (survey storage.Survey, err error) {
	err = b.with(img, "", func(found *image, _ *os.File) error {
		for _, name := range slices.Sorted(maps.Keys(found.files)) {
			info, err := found.files[name].Stat()
			if err != nil {
				return err
			}
			if usage := (storage.Usage{Bytes: info.Size(), Used: info.Size()}); name == "" {
				survey.Usage, survey.NextSnapshot = usage, usage.Used
			} else {
				survey.Snapshots = append(survey.Snapshots, storage.StoredSnapshot{Name: name, Usage: usage, Created: info.ModTime()})
			}
		}
		return nil
	})
	return survey, err
}

func (b backend) Grow(_ context.Context, img storage.Image) error {
	return b.with(img, "", func(_ *image, f *os.File) error { return fill(f, f, img.Bytes) })
}

func (b backend) Destroy(_ context.Context, img storage.Image) error {
	return b.do(func() error { b.pool.remove(keyOf(img)); return nil })
}

func (b backend) Snapshot(_ context.Context, img storage.Image, name string) (string, error) {
	return "", b.with(img, "", func(found *image, current *os.File) error {
		if found.files[name] != nil {
			return nil
		}
		f, err := newFile()
		if err != nil {
			return err
		}
		found.files[name] = f
		return fill(f, current, 0)
	})
}

func (b backend) DeleteSnapshot(_ context.Context, img storage.Image, s storage.Snapshot) error {
	err := b.with(img, s.Name, func(found *image, f *os.File) error { delete(found.files, s.Name); return f.Close() })
	if problem.Is(err, problem.NotFound) {
		return nil
	}
	return err
}

func (b backend) Revert(_ context.Context, img storage.Image, s storage.Snapshot) error {
	return b.with(img, s.Name, func(found *image, from *os.File) error { return fill(found.files[""], from, img.Bytes) })
}

func (b backend) Attach(_ context.Context, img storage.Image, use storage.Use) (device storage.Device, err error) {
	err = b.with(img, use.Snapshot.Name, func(found *image, f *os.File) error {
		if device.Path = pathOf(f); use.ReadOnly {
			return nil
		}
		if found.fenced[b.nodeID] {
			return problem.New(problem.Unavailable, "", "the node is fenced")
		}
		for node, w := range found.writers {
			if use.Exclusive && node != b.node && !w.lost {
				w.lost = true
				b.pool.overlaps = append(b.pool.overlaps, fmt.Sprintf("%s opened %s while %s could write to it", b.node, img.Label, node))
			}
		}
		found.writers[b.node] = &writer{nodeID: b.nodeID}
		return nil
	})
	return device, err
}

// Detach needs no connection to the pool.
func (b backend) Detach(_ context.Context, img storage.Image, use storage.Use) error {
	b.pool.mu.Lock()
	defer b.pool.mu.Unlock()
	if found := b.pool.images[keyOf(img)]; found != nil && !use.ReadOnly {
		delete(found.writers, b.node)
	}
	return nil
}

func (b backend) Check(_ context.Context, img storage.Image, use storage.Use, _ []string) error {
	return b.with(img, "", func(found *image, _ *os.File) error {
		if w := found.writers[b.node]; !use.ReadOnly && (w == nil || w.lost) {
			return fmt.Errorf("%w: the node was cut off", storage.ErrLost)
		}
		return nil
	})
}

func (b backend) Fence(_ context.Context, img storage.Image, w *berthv1.VolumeWriter, _ []*berthv1.VolumeWriter) ([]string, error) {
	time.Sleep(fenceDelay)
	return nil, b.with(img, "", func(found *image, _ *os.File) error {
		found.fenced[w.GetNodeId()] = true
		for _, attached := range found.writers {
			attached.lost = attached.lost || attached.nodeID == w.GetNodeId()
		}
		return nil
	})
}

func (b backend) Unfence(_ context.Context, img storage.Image, w *berthv1.VolumeWriter) error {
	return b.with(img, "", func(found *image, _ *os.File) error { delete(found.fenced, w.GetNodeId()); return nil })
}
