package flowcontrol

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	// recordSize is the most data in a TLS record.
	recordSize = 16 << 10
	readBatch  = 256 << 10
)

// ClientTLS returns the options that secure a connection. A nil config disables TLS.
func ClientTLS(config *tls.Config) []grpc.DialOption {
	if config == nil {
		return []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	}
	return []grpc.DialOption{grpc.WithTransportCredentials(Credentials(config)), grpc.WithReadBufferSize(0)} // TLS has a buffer
}

// ServerTLS returns the options that secure a server's port. creds must be based on Credentials.
func ServerTLS(creds credentials.TransportCredentials) []grpc.ServerOption {
	return []grpc.ServerOption{grpc.Creds(creds), grpc.ReadBufferSize(0)} // TLS has a buffer
}

// Credentials is like credentials.NewTLS, but its connections read and write many records with one system call, where
// package tls needs one for each.
func Credentials(config *tls.Config) credentials.TransportCredentials {
	return batchingCredentials{credentials.NewTLS(config)}
}

type batchingCredentials struct {
	credentials.TransportCredentials
}

// Clone implements credentials.TransportCredentials.
func (c batchingCredentials) Clone() credentials.TransportCredentials {
	return batchingCredentials{c.TransportCredentials.Clone()}
}

// ClientHandshake implements credentials.TransportCredentials.
func (c batchingCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	records := &recordConn{Conn: raw}
	conn, auth, err := c.TransportCredentials.ClientHandshake(ctx, authority, records)
	if err != nil {
		return nil, nil, err
	}
	return &batchingConn{Conn: conn, records: records}, auth, nil
}

// ServerHandshake implements credentials.TransportCredentials.
func (c batchingCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	records := &recordConn{Conn: raw}
	conn, auth, err := c.TransportCredentials.ServerHandshake(records)
	if err != nil {
		return nil, nil, err
	}
	return &batchingConn{Conn: conn, records: records}, auth, nil
}

// batchingConn is a TLS connection whose Write sends all of its records together. It has one writer.
type batchingConn struct {
	net.Conn
	records  *recordConn
	batching atomic.Bool
}

func (c *batchingConn) Write(p []byte) (int, error) {
	if len(p) <= recordSize || len(p) > writeBuffer {
		return c.Conn.Write(p)
	}
	c.batching.Store(true)
	defer c.batching.Store(false)
	c.records.startBatch(len(p))
	n, err := c.Conn.Write(p)
	if flushErr := c.records.flush(); flushErr != nil {
		return 0, flushErr
	}
	return n, err
}

// Close interrupts a Write, as that of a tls.Conn does. The closing alert would wait behind the batch.
func (c *batchingConn) Close() error {
	if c.batching.Load() {
		return c.records.Close()
	}
	return c.Conn.Close()
}

// recordConn is the connection below TLS. It has buffers only while it carries bulk data, because a server has
// thousands of quiet connections.
type recordConn struct {
	net.Conn

	mu    sync.Mutex // also orders the records that the reader writes, such as alerts
	batch []byte     // nil between batches

	// busy is set if the last system call has filled its buffer. After a shorter read the socket is empty, and the
	// next read may block for long, so it must not hold a large buffer.
	busy   bool
	buffer []byte // holds unread
	unread []byte
}

func (c *recordConn) startBatch(size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.batch = (*bulkPool{}.Get(size))[:0]
}

func (c *recordConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch == nil {
		return c.Conn.Write(p)
	}
	c.batch = append(c.batch, p...)
	return len(p), nil
}

func (c *recordConn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.Conn.Write(c.batch)
	Recycle(c.batch)
	c.batch = nil
	return err
}

func (c *recordConn) Read(p []byte) (n int, err error) {
	if len(c.unread) == 0 {
		if !c.busy {
			n, err = c.Conn.Read(p)
			c.busy = n == len(p)
			return n, err
		}
		c.buffer = *bulkPool{}.Get(readBatch)
		n, err = c.Conn.Read(c.buffer)
		c.unread, c.busy = c.buffer[:n], n == len(c.buffer)
	}
	n = copy(p, c.unread)
	if c.unread = c.unread[n:]; len(c.unread) > 0 {
		return n, nil // the next system call repeats an error
	}
	Recycle(c.buffer)
	c.buffer, c.unread = nil, nil
	return n, err
}
