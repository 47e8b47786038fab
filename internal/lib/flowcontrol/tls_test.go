package flowcontrol

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// countedConn counts the calls that would be system calls.
type countedConn struct {
	net.Conn
	reads, writes atomic.Int64
}

func (c *countedConn) Read(p []byte) (int, error)  { c.reads.Add(1); return c.Conn.Read(p) }
func (c *countedConn) Write(p []byte) (int, error) { c.writes.Add(1); return c.Conn.Write(p) }

// handshake secures both ends of a connection.
func handshake(t *testing.T, rawClient, rawServer net.Conn) (client, server net.Conn) {
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{"server"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	certificate, _ := x509.ParseCertificate(der)
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, SessionTicketsDisabled: true}
	config.RootCAs.AddCert(certificate)
	accepted := make(chan net.Conn)
	go func() {
		conn, _, _ := Credentials(config).ServerHandshake(rawServer)
		accepted <- conn
	}()
	if client, _, err = Credentials(config).ClientHandshake(t.Context(), "server", rawClient); err != nil {
		t.Fatal(err)
	}
	return client, <-accepted
}

func TestRecordsShareSystemCalls(t *testing.T) {
	const batches = 32
	a, b := net.Pipe()
	defer a.Close()
	sender, receiver := &countedConn{Conn: a}, &countedConn{Conn: b}
	client, server := handshake(t, sender, receiver)
	want := make([]byte, batches*writeBuffer+1)
	rand.Read(want)
	go func() {
		for batch := range slices.Chunk(want, writeBuffer) {
			client.Write(batch)
		}
		client.Close()
	}()
	if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("received %d of %d bytes; error %v", len(got), len(want), err)
	}
	if records := int64(len(want) / recordSize); sender.writes.Load() > batches+5 || receiver.reads.Load() > records*2/3 {
		t.Errorf("%d records took %d writes and %d reads", records, sender.writes.Load(), receiver.reads.Load())
	}
	if c := server.(*batchingConn).records; c.buffer != nil || c.busy {
		t.Error("a quiet connection keeps its read buffer")
	}
}

func TestBlockedReadHoldsNoBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		defer a.Close()
		client, server := handshake(t, a, b)
		go io.Copy(io.Discard, server)
		if _, err := client.Write(make([]byte, writeBuffer)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if server.(*batchingConn).records.buffer != nil {
			t.Error("a connection keeps its read buffer while it waits after bulk data")
		}
	})
}

func TestCloseInterruptsBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		client, _ := handshake(t, a, b)
		failed := make(chan error)
		go func() {
			_, err := client.Write(make([]byte, writeBuffer))
			failed <- err
		}()
		synctest.Wait()
		if client.Close(); <-failed == nil {
			t.Error("a write that was not read has succeeded")
		}
	})
}
