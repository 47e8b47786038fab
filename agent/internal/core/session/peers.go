package session

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FindPeers returns the agents from which to download a blob.
func (i *Images) FindPeers(ctx context.Context, req *berthv1.FindPeersRequest) (*berthv1.FindPeersResponse, error) {
	rpc, err := i.client.service()
	if err != nil {
		return nil, err
	}
	return rpc.FindPeers(ctx, req)
}

// AnnounceBlobs lists the blobs that the node serves.
func (i *Images) AnnounceBlobs(ctx context.Context, req *berthv1.AnnounceBlobsRequest) error {
	rpc, err := i.client.service()
	if err == nil {
		_, err = rpc.AnnounceBlobs(ctx, req)
	}
	return err
}
