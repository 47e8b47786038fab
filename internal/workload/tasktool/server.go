//go:build linux

package tasktool

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/crypto/ssh"
)

// serve runs the SSH server.
func (s *session) serve(l net.Listener) {
	// The API authenticates both ends, so the host key is no secret. It only has to survive restarts of the task.
	seed := sha256.Sum256([]byte(os.Getenv("BERTH_ALLOC_ID")))
	key, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed[:])) // the type is supported
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(key)
	for {
		conn, err := l.Accept()
		if err != nil { // out of descriptors
			time.Sleep(time.Second)
			continue
		}
		go s.serveConn(watchedConn{conn}, config)
	}
}

// watchedConn fails if its peer is silent or stalled for the grace period.
type watchedConn struct{ net.Conn }

func (c watchedConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(Grace))
	return c.Conn.Read(b)
}

func (c watchedConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(Grace))
	n, err := c.Conn.Write(b)
	if err != nil {
		_ = c.Close()
	}
	return n, err
}

func (s *session) serveConn(transport net.Conn, config *ssh.ServerConfig) {
	defer transport.Close()
	conn, channels, requests, err := ssh.NewServerConn(transport, config)
	if err != nil {
		return
	}
	s.update(func() { s.clients++ })
	defer s.update(func() { s.clients, s.abandoned = s.clients-1, time.Now() })
	go ssh.DiscardRequests(requests)
	go func() {
		for err := error(nil); err == nil; {
			time.Sleep(Grace / 3)
			_, _, err = conn.SendRequest("keepalive@openssh.com", true, nil)
		}
	}()
	for request := range channels {
		switch request.ChannelType() {
		case AttachChannel:
			go s.attach(request)
		case "session":
			go s.login(conn, request)
		case "direct-tcpip", "direct-streamlocal@openssh.com":
			go s.forwardPort(request)
		default:
			_ = request.Reject(ssh.UnknownChannelType, "unsupported channel type")
		}
	}
}

// forwardPort serves ssh -L and -D. It connects from inside the task, as any of the task's programs could.
func (s *session) forwardPort(request ssh.NewChannel) {
	var to struct {
		Address string
		Port    uint32
		Rest    []byte `ssh:"rest"`
	}
	var conn net.Conn
	err := ssh.Unmarshal(request.ExtraData(), &to)
	if err == nil && request.ChannelType() == "direct-tcpip" {
		conn, err = net.DialTimeout("tcp", net.JoinHostPort(to.Address, fmt.Sprint(to.Port)), Grace)
	} else if err == nil {
		conn, err = net.Dial("unix", to.Address)
	}
	if err != nil {
		_ = request.Reject(ssh.ConnectionFailed, err.Error())
		return
	}
	defer conn.Close()
	if channel, requests, err := request.Accept(); err == nil {
		s.splice(conn, channel, requests)
	}
}

// splice copies in both directions until both have ended, or the client has closed the channel.
func (s *session) splice(conn net.Conn, channel ssh.Channel, requests <-chan *ssh.Request) {
	defer channel.Close()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_, _ = io.Copy(conn, activeReader{channel, &s.used})
		if half, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite()
		}
	}()
	go func() {
		ssh.DiscardRequests(requests)
		<-written
		_ = conn.Close()
	}()
	_, _ = io.Copy(channel, conn)
	_ = channel.CloseWrite()
	<-written
}
