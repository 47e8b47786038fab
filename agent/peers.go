package agent

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/berthd/berth/agent/internal/image/imagepeer"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ImagePeers configures the exchange of container layers and VM images with other agents.
type ImagePeers struct {
	// Address is the TCP address to listen on. Empty disables the exchange.
	Address string
	// UploadLimit is in bytes per second. 0: unlimited.
	UploadLimit int64
}

// runPeers sets a.peers and runs it, if the exchange is enabled. An agent whose port is taken must
// still supervise its workloads, so it continues without peers.
func (a *Agent) runPeers(ctx context.Context, wg *sync.WaitGroup) {
	c := a.cfg.ImagePeers
	if c.Address == "" {
		return
	}
	peers, err := imagepeer.Listen(imagepeer.Config{
		Dir: filepath.Join(a.cfg.DataDir, "image-peers"), Address: c.Address, UploadLimit: c.UploadLimit,
		Node: a.node.Load, Tracker: tracker{a}, Log: a.log,
		Store: func(driver string) drivers.BlobStore {
			store, _ := a.drivers[driver].(drivers.BlobStore)
			return store
		},
	})
	if err != nil {
		a.log.Error("cannot listen for image peers; the node downloads images from their origins", "error", err)
		return
	}
	a.peers = peers
	wg.Go(func() { peers.Run(ctx) })
}

// blobFetcher returns a task's access to peers, or nil.
func (a *Agent) blobFetcher(namespace string, task *berthv1.Task) drivers.BlobFetcher {
	if a.peers == nil {
		return nil
	}
	return a.peers.Fetcher(namespace, task)
}

// tracker implements imagepeer.Tracker with the session, which is created later.
type tracker struct{ a *Agent }

func (t tracker) FindPeers(ctx context.Context, req *berthv1.FindPeersRequest) (*berthv1.FindPeersResponse, error) {
	images, err := t.a.Images()
	if err != nil {
		return nil, err
	}
	return images.FindPeers(ctx, req)
}

func (t tracker) AnnounceBlobs(ctx context.Context, req *berthv1.AnnounceBlobsRequest) error {
	images, err := t.a.Images()
	if err != nil {
		return err
	}
	return images.AnnounceBlobs(ctx, req)
}
