package distribution

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"

	"cuelabs.dev/go/oci/ociregistry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func blobRequest(name string, digest ociregistry.Digest) (*berthv1.BlobRequest, error) {
	namespace, repository, err := split(name)
	return &berthv1.BlobRequest{Namespace: namespace, Repository: repository, Digest: string(digest)}, err
}

func blobDescriptor(digest ociregistry.Digest, size int64) ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: "application/octet-stream", Digest: digest, Size: size}
}

func (b *backend) ResolveBlob(ctx context.Context, name string, digest ociregistry.Digest) (ocispec.Descriptor, error) {
	q, err := blobRequest(name, digest)
	if err != nil {
		// A response to HEAD has no message. The upload that follows "not found" gets the reason.
		return ocispec.Descriptor{}, problem.New(problem.NotFound, "repository", "%s", problem.From(err).Reason)
	}
	blob, err := b.registry.GetBlob(ctx, q)
	return blobDescriptor(digest, int64(blob.GetSize())), err
}

func (b *backend) GetBlob(ctx context.Context, name string, digest ociregistry.Digest) (ociregistry.BlobReader, error) {
	return b.GetBlobRange(ctx, name, digest, 0, -1)
}

func (b *backend) GetBlobRange(ctx context.Context, name string, digest ociregistry.Digest, start, end int64) (ociregistry.BlobReader, error) {
	d, err := b.ResolveBlob(ctx, name, digest)
	if err != nil {
		return nil, err
	}
	if b.request.Header.Get("Range") != "" && start >= d.Size {
		return nil, ociregistry.ErrRangeInvalid
	}
	if end < 0 {
		end = d.Size
	}
	q, _ := blobRequest(name, digest) // ResolveBlob has checked the name
	q.Offset = start
	stream, err := b.registry.ReadBlob(ctx, q)
	if err != nil {
		return nil, err
	}
	first, err := stream.Recv() // an error must precede the response's header
	if err != nil {
		return nil, err
	}
	data := io.MultiReader(bytes.NewReader(first.GetData()), streamio.FromStream(stream.Recv))
	return content{io.LimitReader(data, end-start), d}, nil
}

func (b *backend) DeleteBlob(ctx context.Context, name string, digest ociregistry.Digest) error {
	q, err := blobRequest(name, digest)
	if err == nil {
		_, err = b.registry.DeleteBlob(ctx, q)
	}
	return err
}

// MountBlob never mounts from another namespace. The client then uploads the blob.
func (b *backend) MountBlob(ctx context.Context, from, to string, digest ociregistry.Digest) (ocispec.Descriptor, error) {
	namespace, repository, err := split(from)
	if toNamespace, _, _ := split(to); err != nil || namespace != toNamespace {
		return ocispec.Descriptor{}, errNoMount
	}
	u, err := b.finishedUpload(ctx, to, &berthv1.UploadBlobRequest{MountFrom: repository, Digest: string(digest)})
	if problem.Is(err, problem.NotFound) {
		b.uploadErr = nil
		return ocispec.Descriptor{}, errNoMount
	}
	return blobDescriptor(digest, u.Size()), err
}

func (b *backend) PushBlob(ctx context.Context, name string, d ocispec.Descriptor, r io.Reader) (ocispec.Descriptor, error) {
	u, err := b.startUpload(ctx, name, &berthv1.UploadBlobRequest{})
	if err == nil {
		_, err = io.Copy(u, r)
	}
	if err != nil {
		return d, err
	}
	return u.Commit(d.Digest)
}

func (b *backend) PushBlobChunked(ctx context.Context, name string, _ int) (ociregistry.BlobWriter, error) {
	return b.finishedUpload(ctx, name, &berthv1.UploadBlobRequest{})
}

func (b *backend) PushBlobChunkedResume(ctx context.Context, name, id string, offset int64, _ int) (ociregistry.BlobWriter, error) {
	first := &berthv1.UploadBlobRequest{UploadId: id}
	if offset < 0 { // a request for the status
		return b.finishedUpload(ctx, name, first)
	}
	if b.request.Header.Get("Content-Range") != "" { // otherwise the body is appended
		first.Offset = &offset
	}
	return b.startUpload(ctx, name, first)
}

func (b *backend) cancelUpload(ctx context.Context, name, id string) error {
	_, err := b.finishedUpload(ctx, name, &berthv1.UploadBlobRequest{UploadId: strings.ToValidUTF8(id, "?"), Cancel: true})
	return err
}

// upload is one call of UploadBlob. It implements ociregistry.BlobWriter.
type upload struct {
	backend *backend
	stream  grpc.ClientStreamingClient[berthv1.UploadBlobRequest, berthv1.UploadBlobResponse] // nil once closed
	result  *berthv1.UploadBlobResponse
}

func (b *backend) startUpload(ctx context.Context, name string, first *berthv1.UploadBlobRequest) (u *upload, err error) {
	u = &upload{backend: b}
	if first.Namespace, first.Repository, err = split(name); err != nil {
		return u, err
	}
	if u.stream, err = b.registry.UploadBlob(ctx); err != nil {
		return u, err
	}
	return u, u.send(first)
}

// finishedUpload makes a call without data.
func (b *backend) finishedUpload(ctx context.Context, name string, only *berthv1.UploadBlobRequest) (*upload, error) {
	u, err := b.startUpload(ctx, name, only)
	if err != nil {
		return u, err
	}
	return u, u.Close()
}

func (u *upload) send(part *berthv1.UploadBlobRequest) error {
	err := u.stream.Send(part)
	if errors.Is(err, io.EOF) { // the server has ended the call
		return cmp.Or(u.Close(), io.ErrUnexpectedEOF)
	}
	return err
}

func (u *upload) Write(p []byte) (int, error) {
	if err := u.send(&berthv1.UploadBlobRequest{Data: bytes.Clone(p)}); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (u *upload) Close() error {
	if u.stream != nil {
		u.result, u.backend.uploadErr = u.stream.CloseAndRecv()
		u.stream = nil
	}
	return u.backend.uploadErr
}

func (u *upload) Commit(digest ociregistry.Digest) (ocispec.Descriptor, error) {
	if err := u.send(&berthv1.UploadBlobRequest{Digest: string(digest)}); err != nil {
		return ocispec.Descriptor{}, err
	}
	err := u.Close()
	return blobDescriptor(digest, u.Size()), err
}

func (u *upload) ID() string     { return u.result.GetUploadId() }
func (u *upload) Size() int64    { return u.result.GetSize() }
func (u *upload) ChunkSize() int { return 1 } // the minimum

// Cancel is never called by the library's server.
func (u *upload) Cancel() error { return ociregistry.ErrUnsupported }

// rewriteSuffixRange turns a request for a blob's last bytes, which the library refuses, into an ordinary range.
func (b *backend) rewriteSuffixRange() {
	r := b.request
	text, isSuffix := strings.CutPrefix(r.Header.Get("Range"), "bytes=-")
	name, isBlob := strings.CutSuffix(strings.TrimPrefix(path.Dir(r.URL.Path), "/v2/"), "/blobs")
	n, err := strconv.ParseUint(text, 10, 63)
	if !isSuffix || !isBlob || err != nil {
		return
	}
	d, _ := b.ResolveBlob(r.Context(), name, ociregistry.Digest(path.Base(r.URL.Path))) // the download reports the error
	r.Header.Set("Range", fmt.Sprintf("bytes=%d-", max(d.Size-int64(n), 0)))
}
