package client

import (
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ImportImage uploads the image in r to the cluster's image store. checksum is "sha256:...",
// "sha512:..." or empty.
// The image belongs to image.Namespace, or else to the client's namespace. If both are empty, the image of
// a caller with image-write is shared.
func (c *Client) ImportImage(ctx context.Context, image *berthv1.Image, checksum string, r io.Reader) (*berthv1.Image, error) {
	part := &berthv1.ImportImageRequest{Image: image, Checksum: checksum, Namespace: image.GetNamespace()}
	return c.importImage(ctx, part, r)
}

// ImportSharedImage is like ImportImage for an image that all namespaces may use. It needs image-write.
func (c *Client) ImportSharedImage(ctx context.Context, image *berthv1.Image, checksum string, r io.Reader) (*berthv1.Image, error) {
	return c.importImage(ctx, &berthv1.ImportImageRequest{Image: image, Checksum: checksum, Shared: true}, r)
}

// importImage sends the content of r, starting with the message part.
func (c *Client) importImage(ctx context.Context, part *berthv1.ImportImageRequest, r io.Reader) (*berthv1.Image, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Images.ImportImage(ctx)
	if err != nil {
		return nil, err
	}
	buf := make([]byte, importChunkBytes)
	for {
		n, err := io.ReadFull(r, buf)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, problem.New(problem.Invalid, "", "reading the image: %w", err)
		}
		part.Data = buf[:n]
		if sendErr := stream.Send(part); errors.Is(sendErr, io.EOF) {
			break // the server has rejected the upload; CloseAndRecv returns the error
		} else if sendErr != nil {
			return nil, sendErr
		}
		if err != nil {
			break
		}
		part = &berthv1.ImportImageRequest{}
	}
	return stream.CloseAndRecv()
}

// importChunkBytes is the chunk size of an image upload.
const importChunkBytes = 256 << 10
