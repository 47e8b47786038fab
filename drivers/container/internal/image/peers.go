package image

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// writeSize is the size of a write to containerd, each of which is a round trip.
const writeSize = 1 << 20

// fetchLayers returns the handler that fetches layers, through peers if the requester has them.
func fetchLayers(store content.Store, fetcher remotes.Fetcher) images.HandlerFunc {
	direct := remotes.FetchHandler(store, fetcher)
	return func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if requester(ctx).Peers != nil && desc.Size > 0 && len(desc.Data) == 0 {
			if done, err := fetchFromPeers(ctx, store, fetcher, desc); done || err != nil {
				return nil, err
			}
		}
		return direct(ctx, desc)
	}
}

// fetchFromPeers stores a layer, unless it must come directly from the origin: to resume an
// interrupted download, or because a peer has corrupted it.
func fetchFromPeers(ctx context.Context, store content.Store, fetcher remotes.Fetcher, desc ocispec.Descriptor) (done bool, _ error) {
	key := remotes.MakeRefKey(ctx, desc)
	w, err := content.OpenWriter(ctx, store, content.WithRef(key), content.WithDescriptor(desc))
	if errdefs.IsAlreadyExists(err) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	defer w.Close()
	if status, err := w.Status(); err != nil || status.Offset > 0 {
		return false, err
	}
	origin := func(ctx context.Context, offset int64, to io.Writer) error {
		return copyFromOrigin(ctx, fetcher, desc, offset, to)
	}
	r, buffered := requester(ctx), bufio.NewWriterSize(w, writeSize)
	release, err := r.Peers.FetchBlob(ctx, drivers.Blob{Image: r.Image, Digest: desc.Digest.String(), Size: desc.Size, Origin: origin}, buffered)
	defer release()
	if errors.Is(err, drivers.ErrCorruptPeer) {
		buffered.Reset(w)
		if err = w.Truncate(0); err == nil {
			err = origin(ctx, 0, buffered)
		}
	}
	if err == nil {
		err = buffered.Flush()
	}
	if err == nil {
		err = w.Commit(ctx, desc.Size, desc.Digest)
	}
	if errdefs.IsAlreadyExists(err) {
		err = nil
	}
	return true, err
}

// copyFromOrigin copies a blob from offset to its end.
func copyFromOrigin(ctx context.Context, fetcher remotes.Fetcher, desc ocispec.Descriptor, offset int64, to io.Writer) error {
	body, err := fetcher.Fetch(ctx, desc)
	if err != nil {
		return err
	}
	defer body.Close()
	if seeker, ok := body.(io.Seeker); ok {
		_, err = seeker.Seek(offset, io.SeekStart)
	} else {
		_, err = io.CopyN(io.Discard, body, offset)
	}
	if err == nil {
		_, err = io.CopyN(to, body, desc.Size-offset)
	}
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// OpenBlob opens a blob in containerd's content store. It does not start a private containerd.
func (s *Store) OpenBlob(ctx context.Context, id string) (drivers.BlobReader, error) {
	if !s.daemon.Listening() {
		return nil, s.daemon.Unreachable()
	}
	client, err := s.daemon.Client(ctx)
	if err != nil {
		return nil, err
	}
	r, err := client.ContentStore().ReaderAt(ctx, ocispec.Descriptor{Digest: digest.Digest(id)})
	if errdefs.IsNotFound(err) {
		return nil, problem.New(problem.NotFound, "", "containerd does not have blob %s", id)
	}
	return r, err
}
