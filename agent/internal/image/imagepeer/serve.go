package imagepeer

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
)

const (
	// maxUploads limits the connections from peers. Each needs a buffer of one chunk.
	maxUploads = 64
	// uploadPiece is the number of bytes for which an upload waits for the rate limit.
	uploadPiece = 64 << 10
	// writeTimeout is how long a peer may read nothing, for example because its disk is busy.
	writeTimeout = time.Minute
)

// serve accepts connections until ctx is cancelled.
func (n *Node) serve(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer n.listener.Close()
	defer context.AfterFunc(ctx, func() { _ = n.listener.Close() })()
	config, slots := n.serverTLS(), make(chan struct{}, maxUploads)
	for ctx.Err() == nil {
		conn, err := n.listener.Accept()
		if err != nil {
			delay.Sleep(ctx, 100*time.Millisecond) // the process may be out of file descriptors
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			_ = conn.Close()
			continue
		}
		wg.Go(func() {
			defer func() { <-slots }()
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			if err := n.handle(ctx, tls.Server(conn, config)); err != nil && ctx.Err() == nil {
				n.cfg.Log.Debug("cannot send an image to a peer", "peer", conn.RemoteAddr(), "error", err)
			}
		})
	}
}

func (n *Node) handle(ctx context.Context, conn *tls.Conn) error {
	var req request
	_ = conn.SetDeadline(time.Now().Add(n.limits.frame))
	if err := binary.Read(conn, binary.BigEndian, &req); err != nil {
		return err
	}
	u := &upload{node: n, conn: conn}
	ticket, caller := string(bytes.TrimRight(req.Ticket[:], "\x00")), fingerprint(conn.ConnectionState().PeerCertificates[0])
	if !identity.ValidBlobTicket(ticket, n.ticketKey, req.Swarm[:], caller, time.Now()) {
		return u.refuse(problem.New(problem.Denied, "", "the ticket is invalid or has expired"))
	}
	if u.blob = n.lookup(ctx, req.Swarm[:]); u.blob == nil {
		return u.refuse(problem.New(problem.NotFound, "", "the node does not have the blob"))
	}
	return u.run(ctx, int(req.Index))
}

// lookup returns a swarm's blob, or nil. The leader can name this node to a peer before its response
// has arrived here, so lookup waits for such responses.
func (n *Node) lookup(ctx context.Context, swarm []byte) (b *blob) {
	delay.PollEvery(ctx, 10*time.Millisecond, trackerTimeout, func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		b = n.blobs[string(swarm)]
		return b != nil || n.joining == 0
	})
	return b
}

// upload sends a blob to one peer.
type upload struct {
	node   *Node
	conn   *tls.Conn
	blob   *blob
	stored drivers.BlobReader // opened when the spool is gone
}

func (u *upload) run(ctx context.Context, index int) error {
	defer func() {
		if u.stored != nil {
			_ = u.stored.Close()
		}
	}()
	buf := make([]byte, chunkSize)
	for {
		c, grown := u.blob.chunk(index)
		if c == nil {
			if err := u.wait(ctx, grown); err != nil {
				return err
			}
			continue
		}
		data := buf[:c.Size]
		if err := u.read(ctx, c, data, int64(index)*chunkSize); err != nil {
			return u.refuse(err)
		}
		if err := u.send(ctx, c.frame, data); err != nil || len(data) < chunkSize {
			return err
		}
		index++
	}
}

// wait waits for the blob to grow. After a while, it tells the peer that this node is alive.
func (u *upload) wait(ctx context.Context, grown <-chan struct{}) error {
	if grown == nil {
		return u.refuse(problem.New(problem.NotFound, "", "the node no longer has the blob"))
	}
	select {
	case <-grown:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(u.node.limits.frame / 10):
		return u.send(ctx, frame{Kind: frameWait}, nil)
	}
}

func (u *upload) read(ctx context.Context, c *chunk, data []byte, offset int64) (err error) {
	if len(data) == 0 {
		return nil
	}
	if c.spool != nil {
		if _, err := c.spool.ReadAt(data, offset); err == nil { // otherwise it has just been closed
			return nil
		}
	}
	if u.stored == nil {
		stored, err := u.node.open(ctx, u.blob)
		if problem.Is(err, problem.NotFound) {
			u.node.drop(u.blob)
		}
		if err != nil {
			return err
		}
		u.stored = stored
	}
	_, err = io.ReadFull(io.NewSectionReader(u.stored, offset, int64(len(data))), data)
	return err
}

func (u *upload) send(ctx context.Context, f frame, data []byte) error {
	_ = u.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err := binary.Write(u.conn, binary.BigEndian, f); err != nil {
		return err
	}
	for piece := range slices.Chunk(data, uploadPiece) {
		if err := u.node.upload.WaitN(ctx, len(piece)); err != nil {
			return err
		}
		u.node.metrics.uploaded.Add(float64(len(piece)))
		if _, err := u.conn.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// refuse ends the response, and returns its argument.
func (u *upload) refuse(cause error) error {
	_ = u.send(context.Background(), frame{Kind: frameRefused}, nil)
	return cause
}
