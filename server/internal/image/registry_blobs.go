package image

import (
	"cmp"
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/image/registry"
)

// blobChunk is the number of bytes per message of a download.
const blobChunk = 256 << 10

type uploadStream = grpc.ClientStreamingServer[berthv1.UploadBlobRequest, berthv1.UploadBlobResponse]

func blobRef(q *berthv1.BlobRequest) berthv1.StoreImage {
	return berthv1.StoreImage{Namespace: rpc.NamespaceOf(q), Repository: q.GetRepository(), Digest: q.GetDigest()}
}

func (s registryService) GetBlob(ctx context.Context, q *berthv1.BlobRequest) (*berthv1.ImageBlob, error) {
	blob, content, err := s.a.containers.Blob(ctx, blobRef(q), 0)
	if err != nil {
		return nil, err
	}
	return blob, content.Close()
}

func (s registryService) DeleteBlob(ctx context.Context, q *berthv1.BlobRequest) (*berthv1.ImageBlob, error) {
	return s.a.containers.DeleteBlob(ctx, blobRef(q))
}

func (s registryService) ReadBlob(q *berthv1.BlobRequest, to grpc.ServerStreamingServer[berthv1.ImageChunk]) error {
	_, content, err := s.a.containers.Blob(to.Context(), blobRef(q), q.GetOffset())
	if err != nil {
		return err
	}
	defer content.Close()
	for offset := q.GetOffset(); ; offset += blobChunk {
		data := make([]byte, blobChunk) // the previous message may still be in flight
		n, err := io.ReadFull(content, data)
		if problem.Is(err, problem.Unavailable) {
			return err
		}
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return problem.New(problem.Internal, "", "reading blob %s: %w", q.GetDigest(), err)
		}
		if err := to.Send(&berthv1.ImageChunk{Data: data[:n], Offset: offset}); err != nil || n < blobChunk {
			return err
		}
	}
}

func (s registryService) UploadBlob(stream uploadStream) error {
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		err = problem.New(problem.Invalid, "", "the request is empty")
	}
	if err != nil {
		return err
	}
	ctx, repo := stream.Context(), berthv1.StoreImage{Namespace: rpc.NamespaceOf(first), Repository: first.GetRepository()}
	if first.GetMountFrom() != "" {
		repo.Digest = first.GetDigest()
		blob, err := s.a.containers.Mount(ctx, repo, first.GetMountFrom())
		if err != nil {
			return err
		}
		return stream.SendAndClose(&berthv1.UploadBlobResponse{Size: int64(blob.GetSize())})
	}
	upload, err := s.a.containers.Upload(repo, first.GetUploadId(), rpc.LimitsOf(ctx, s.a.Store.View(), repo.Namespace))
	if err != nil {
		return err
	}
	if first.GetCancel() {
		upload.Discard()
		return stream.SendAndClose(&berthv1.UploadBlobResponse{})
	}
	if size := upload.Size(); first.Offset != nil && first.GetOffset() != size {
		upload.Release()
		return problem.New(problem.Conflict, "offset", "the chunk starts at byte %d, but the upload has %d bytes", first.GetOffset(), size)
	}
	digest, err := receiveBlob(stream, first, upload)
	resp := &berthv1.UploadBlobResponse{Size: upload.Size()}
	switch {
	case err != nil:
		upload.Discard()
	case digest != "":
		err = upload.Commit(ctx, digest)
	default:
		resp.UploadId = upload.ID
		upload.Release()
	}
	if err != nil {
		return err
	}
	return stream.SendAndClose(resp)
}

// receiveBlob writes a call's data to an upload, and returns the digest if the call has one.
func receiveBlob(stream uploadStream, part *berthv1.UploadBlobRequest, to *registry.Upload) (digest string, err error) {
	for err == nil {
		digest = cmp.Or(part.GetDigest(), digest)
		if _, err := to.Write(part.GetData()); err != nil {
			return "", err
		}
		part, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return digest, nil
	}
	return "", err
}
