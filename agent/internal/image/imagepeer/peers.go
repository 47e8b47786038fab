package imagepeer

import (
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxFailures is the number of peers that may fail before a download uses the origin.
	maxFailures = 8
	// maxSwitches is how often a download leaves a working peer for one that might be faster.
	maxSwitches = 3
	// A peer is skipped for avoidTime after it has failed. The node remembers maxAvoided peers.
	avoidTime  = time.Minute
	maxAvoided = 32
)

// limits decides when a peer is too slow. Tests change it.
type limits struct {
	// dial limits connecting, frame the wait for a frame, and stall the wait for a chunk.
	dial, frame, stall time.Duration
	// window is the period over which rates are measured.
	window time.Duration
	// Below minRate, in bytes per second while it sends, a peer is skipped. Below goodRate, including
	// the time that it waits for its own source, the download looks for a peer with the whole blob.
	minRate, goodRate float64
	// spoolReserve is the disk space that sharing leaves free.
	spoolReserve int64
}

var defaultLimits = limits{
	dial: 3 * time.Second, frame: 10 * time.Second, stall: time.Minute, window: 10 * time.Second,
	minRate: 256 << 10, goodRate: 8 << 20, spoolReserve: 1 << 30,
}

// fromPeers downloads as much as peers can provide. Their failures are not errors.
func (d *download) fromPeers(ctx context.Context, peers []*berthv1.BlobPeer) error {
	for len(peers) > 0 && len(d.failed) < maxFailures {
		peer := peers[0]
		faster, peerErr, err := d.stream(ctx, peer)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil || d.done:
			return err
		case peerErr == nil:
			peers = faster
			continue
		}
		d.skip(peer, peerErr)
		if peers = peers[1:]; len(peers) == 0 || d.size > 0 { // after a transfer, the list may be outdated
			peers = d.find(ctx, false).GetPeers()
		}
	}
	return nil
}

func (d *download) skip(peer *berthv1.BlobPeer, err error) {
	reason, ok := errors.AsType[failure](err)
	switch {
	case ok:
	case errors.Is(err, os.ErrDeadlineExceeded):
		reason = errSlow
	default:
		reason = errUnreachable
	}
	d.failed = append(d.failed, peer.GetNodeId())
	if reason != errRefused { // a refusal concerns only this blob
		d.node.avoid(peer.GetNodeId())
	}
	d.node.metrics.failures.WithLabelValues(string(reason)).Inc()
	d.node.cfg.Log.Info("skipping an image peer", "peer", peer.GetNodeId(), "digest", d.want.Digest, "reason", string(reason), "error", err)
}

// stream reads chunks from a peer until the blob is complete, the peer fails, or other peers may be
// faster. err ends the download.
func (d *download) stream(ctx context.Context, peer *berthv1.BlobPeer) (faster []*berthv1.BlobPeer, peerErr, err error) {
	conn, err := d.node.dial(ctx, peer, d.swarm, int(d.size/chunkSize))
	if err != nil {
		return nil, err, nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	limits := d.node.limits
	var sending, waiting time.Duration
	for start := d.size; ; {
		began := time.Now()
		data, f, sent, err := d.next(conn)
		if err != nil {
			return nil, err, nil
		}
		sending, waiting = sending+sent, waiting+time.Since(began)-sent
		if err := d.deliver(peer, data, f); err != nil || d.done {
			return nil, nil, err
		}
		if sending+waiting < limits.window {
			continue
		}
		received := float64(d.size - start)
		if received < limits.minRate*sending.Seconds() {
			return nil, errSlow, nil
		}
		if received < limits.goodRate*(sending+waiting).Seconds() {
			if faster := d.findFaster(ctx, peer); len(faster) > 0 {
				return faster, nil, nil
			}
		}
		start, sending, waiting = d.size, 0, 0
	}
}

// next returns the next chunk, and how long the peer took to send it once it had it.
func (d *download) next(conn net.Conn) (data []byte, f frame, sent time.Duration, err error) {
	limits := d.node.limits
	for began := time.Now(); f.Kind != frameChunk; {
		if time.Since(began) > limits.stall {
			return nil, f, 0, errSlow
		}
		_ = conn.SetReadDeadline(time.Now().Add(limits.frame))
		if f, err = readFrame(conn); err != nil {
			return nil, f, 0, err
		}
	}
	began := time.Now()
	_ = conn.SetReadDeadline(began.Add(limits.frame))
	data, err = readChunk(conn, f, d.buf[:chunkSize])
	return data, f, time.Since(began), err
}

func (d *download) deliver(peer *berthv1.BlobPeer, data []byte, f frame) error {
	if !slices.Contains(d.sources, peer.GetNodeId()) {
		d.sources = append(d.sources, peer.GetNodeId())
	}
	d.node.metrics.downloaded.WithLabelValues("peer").Add(float64(len(data)))
	if err := d.accept(data, f.Sum); err != nil {
		return err
	}
	_, err := d.out.Write(data)
	return err
}

// findFaster returns untried peers that have the whole blob.
func (d *download) findFaster(ctx context.Context, current *berthv1.BlobPeer) []*berthv1.BlobPeer {
	if len(d.bypassed) >= maxSwitches {
		return nil
	}
	d.bypassed = append(d.bypassed, current.GetNodeId())
	peers := d.find(ctx, true).GetPeers()
	if len(peers) == 0 {
		d.bypassed = d.bypassed[:len(d.bypassed)-1]
	}
	return peers
}

// avoid makes all downloads skip peers for a while.
func (n *Node) avoid(ids ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, id := range ids {
		if len(n.avoided) < maxAvoided {
			n.avoided[id] = time.Now().Add(avoidTime)
		}
	}
}

func (n *Node) avoidedPeers() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.avoided, func(_ string, until time.Time) bool { return time.Now().After(until) })
	return slices.Collect(maps.Keys(n.avoided))
}
