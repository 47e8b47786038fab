package drivers

import (
	"context"
	"errors"
	"io"
)

// Blob is a container layer or a VM image whose digest is known before it is downloaded.
type Blob struct {
	// Image is the reference in the task's config that the blob belongs to.
	Image string
	// Digest is "sha256:...".
	Digest string
	// Size is 0 if unknown.
	Size int64
	// Origin writes the blob from offset to its end.
	Origin func(ctx context.Context, offset int64, to io.Writer) error
}

// ErrCorruptPeer means that a blob from other nodes does not have its digest. The caller discards
// the data and downloads the blob from its origin.
var ErrCorruptPeer = errors.New("a peer sent corrupt data")

// BlobFetcher downloads a task's blobs from other nodes, or from the origin if none has them.
type BlobFetcher interface {
	// FetchBlob writes a blob to w, and serves it to other nodes meanwhile. The caller must verify
	// the digest. release is never nil. The caller calls it once the blob is stored or discarded;
	// the node then serves the blob from the driver's BlobStore.
	FetchBlob(ctx context.Context, blob Blob, w io.Writer) (release func(), err error)
}

// BlobStore is implemented by a built-in driver that keeps the blobs that it has fetched.
type BlobStore interface {
	// OpenBlob returns a NotFound problem if the driver no longer has the blob.
	OpenBlob(ctx context.Context, digest string) (BlobReader, error)
}

// BlobReader reads a stored blob.
type BlobReader interface {
	io.ReaderAt
	io.Closer
}

// ImagePuller is implemented by a built-in driver that can download images without an allocation.
type ImagePuller interface {
	// PullImages downloads the images of task.Config to the node's cache. The task has no ID,
	// directories or grant.
	PullImages(ctx context.Context, task *Task, progress func(string)) error
}
