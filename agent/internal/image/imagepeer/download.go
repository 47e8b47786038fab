package imagepeer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Fetcher returns the drivers.BlobFetcher of a task.
func (n *Node) Fetcher(namespace string, task *berthv1.Task) drivers.BlobFetcher {
	return fetcher{n, namespace, task}
}

type fetcher struct {
	node      *Node
	namespace string
	task      *berthv1.Task
}

// FetchBlob implements drivers.BlobFetcher.
func (f fetcher) FetchBlob(ctx context.Context, want drivers.Blob, w io.Writer) (release func(), err error) {
	n := f.node
	d := &download{node: n, want: want, out: w, hash: sha256.New(), buf: make([]byte, 0, chunkSize), request: &berthv1.FindPeersRequest{
		Namespace: f.namespace, Image: want.Image, Digest: want.Digest, AuthVariable: f.task.GetConfig().GetFields()["auth_variable"].GetStringValue(),
	}}
	peers := d.join(ctx, f.task.GetDriver())
	if err = d.fromPeers(ctx, peers); err == nil && !d.done {
		err = d.fromOrigin(ctx)
	}
	if err != nil {
		d.unshare()
	}
	return func() {
		if d.shared != nil {
			n.keep(context.WithoutCancel(ctx), d.shared)
		}
	}, err
}

// download is one call of FetchBlob.
type download struct {
	node    *Node
	want    drivers.Blob
	out     io.Writer
	request *berthv1.FindPeersRequest
	swarm   []byte // nil if the servers did not admit the download
	shared  *blob  // nil if the node does not serve it

	hash hash.Hash // of all chunks so far
	size int64
	done bool
	buf  []byte // the next chunk

	sources  []string // nodes that have sent chunks
	failed   []string // nodes that are skipped
	bypassed []string // nodes that were left for a peer that might be faster
}

// join finds the first peers and starts to share the download.
func (d *download) join(ctx context.Context, driver string) []*berthv1.BlobPeer {
	n := d.node
	if !strings.HasPrefix(d.want.Digest, "sha256:") {
		return nil
	}
	count := func(delta int) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.joining += delta
	}
	count(1)
	defer count(-1)
	resp := d.find(ctx, false)
	if len(resp.GetSwarm()) != sha256.Size {
		return nil
	}
	d.swarm, d.request.Rank = resp.GetSwarm(), resp.GetRank()
	if b := (&blob{swarm: d.swarm, rank: resp.GetRank(), driver: driver, digest: d.want.Digest}); n.share(b) {
		d.shared = b
	}
	return resp.GetPeers()
}

// find asks the servers for peers. It returns nil if they cannot answer.
func (d *download) find(ctx context.Context, faster bool) *berthv1.FindPeersResponse {
	req := proto.CloneOf(d.request)
	req.Endpoint, req.Skip, req.CompleteOnly = d.node.endpoint(), append(d.node.avoidedPeers(), d.failed...), faster
	if faster {
		req.Skip = append(req.Skip, d.bypassed...)
	}
	limited, cancel := context.WithTimeout(ctx, trackerTimeout)
	defer cancel()
	resp, err := d.node.cfg.Tracker.FindPeers(limited, req)
	if err != nil {
		if ctx.Err() == nil && !faster {
			d.node.cfg.Log.Info("cannot find peers for an image; using its origin", "digest", d.want.Digest, "error", err)
		}
		return nil
	}
	return resp
}

func (d *download) unshare() {
	if d.shared != nil {
		d.node.drop(d.shared)
		d.shared = nil
	}
}

func (d *download) hasDigest() bool {
	return d.want.Digest == "sha256:"+hex.EncodeToString(d.hash.Sum(nil))
}

// accept hashes the next chunk and passes it on to peers. They get the last chunk only if the blob
// has its digest.
func (d *download) accept(data []byte, sum [sha256.Size]byte) error {
	d.hash.Write(data)
	d.size, d.done = d.size+int64(len(data)), len(data) < chunkSize
	if d.done && !d.hasDigest() || d.want.Size > 0 && d.size > d.want.Size {
		d.unshare()
		if len(d.sources) == 0 {
			return nil // the caller reports that the origin is corrupt
		}
		d.node.cfg.Log.Warn("an image from peers has the wrong digest; downloading it from its origin", "digest", d.want.Digest, "peers", d.sources)
		d.node.metrics.failures.WithLabelValues(string(errCorrupt)).Inc()
		d.node.avoid(d.sources...)
		return drivers.ErrCorruptPeer
	}
	if d.shared != nil {
		// The driver's copy has priority over the spool.
		if err := d.shared.add(data, sum, d.node.limits.spoolReserve+2*max(0, d.want.Size-d.size)); err != nil {
			d.node.cfg.Log.Warn("cannot share an image with peers", "digest", d.want.Digest, "error", err)
			d.unshare()
		}
	}
	return nil
}

// fromOrigin downloads the rest of the blob from the origin.
func (d *download) fromOrigin(ctx context.Context) error {
	if d.size == 0 || !d.hasDigest() && d.size != d.want.Size { // otherwise only the empty last chunk is missing
		if err := d.want.Origin(ctx, d.size, d); err != nil {
			return err
		}
	}
	return d.accept(d.buf, sha256.Sum256(d.buf))
}

// Write receives the origin's data.
func (d *download) Write(p []byte) (int, error) {
	n, err := d.out.Write(p)
	d.node.metrics.downloaded.WithLabelValues("origin").Add(float64(n))
	for p = p[:n]; len(p) > 0 && err == nil; {
		take := min(len(p), chunkSize-len(d.buf))
		if d.buf, p = append(d.buf, p[:take]...), p[take:]; len(d.buf) == chunkSize {
			err = d.accept(d.buf, sha256.Sum256(d.buf))
			d.buf = d.buf[:0]
		}
	}
	return n, err
}
