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
// The image belongs to image.Namespace. If that is empty, the image is shared if the caller has
// image-write, and otherwise belongs to the client's namespace.
func (c *Client) ImportImage(ctx context.Context, image *berthv1.Image, checksum string, r io.Reader) (*berthv1.Image, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Images.ImportImage(ctx)
	if err != nil {
		return nil, err
	}
	part := &berthv1.ImportImageRequest{Image: image, Checksum: checksum, Namespace: image.GetNamespace(), Private: image.GetNamespace() != ""}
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
