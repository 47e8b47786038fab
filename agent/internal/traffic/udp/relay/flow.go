package relay

import (
	"container/list"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// linger is how long the replies of a removed server are still forwarded.
const linger = 2 * time.Second

type flowKey struct {
	front  *net.UDPConn
	client netip.AddrPort
}

type flow struct {
	flowKey
	server *server
	// back is connected to the server, so the kernel drops other hosts' datagrams. raw is the same socket.
	back *net.UDPConn
	raw  syscall.RawConn
	used time.Time
	// element is the flow's place in listener.recent, or nil once it has ended.
	element *list.Element
}

// flowOf returns the flow of a client's datagram, or nil if the datagram must be dropped.
func (l *listener) flowOf(key flowKey) *flow {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.flows[key]; f != nil {
		l.touch(f)
		return f
	}
	if !l.allows(key.client.Addr()) {
		return nil
	}
	now := time.Now()
	s := choose(l.servers, l.config.Balance, key.client.Addr(), now)
	if s == nil {
		l.unserved++
		return nil
	}
	// Clients such as resolvers use a new port for each request, so a full table is normal.
	l.evict(l.config.MaxFlows - 1)
	s.Started++
	back, err := dial(s.Address)
	if unreachable(err) {
		s.eject()
		return nil
	} else if err != nil { // out of ports or descriptors
		l.evict(l.recent.Len() - 1)
		return nil
	}
	f := &flow{flowKey: key, server: s, back: back, used: now}
	f.raw, _ = back.SyscallConn() // the socket is open
	_ = back.SetReadDeadline(now.Add(l.config.IdleTimeout))
	s.flows++
	l.flows[key], f.element = f, l.recent.PushFront(f)
	name, logged := l.config.Name, l.config.AccessLog
	l.wg.Go(func() {
		if logged {
			l.accessLog.Info("flow", "listener", name, "client", key.client, "service", s.Service, "server", s.Address)
		}
		l.forwardReplies(f)
	})
	return f
}

// forwardReplies returns when the flow has ended.
func (l *listener) forwardReplies(f *flow) {
	reply := func(datagram []byte) {
		l.mu.Lock()
		l.touch(f)
		l.mu.Unlock()
		_, _ = f.front.WriteToUDPAddrPort(datagram, f.client) // UDP may lose it
	}
	for {
		if err := receive(f.raw, reply); err != nil && l.handleError(f, err) {
			return
		}
	}
}

// handleError handles an error of a flow's socket, and reports whether the flow has ended.
func (l *listener) handleError(f *flow, err error) (ended bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch expiry := f.used.Add(l.config.IdleTimeout); {
	case f.element == nil:
	case unreachable(err):
		f.server.eject()
		l.end(f)
	case errors.As(err, new(syscall.Errno)): // such as a lower path MTU
		discardErrors(f.raw)
	case errors.Is(err, os.ErrDeadlineExceeded) && l.flows[f.flowKey] == f && time.Now().Before(expiry):
		_ = f.back.SetReadDeadline(expiry)
	default:
		l.end(f)
	}
	return f.element == nil
}

// The callers of the remaining methods hold mu.

func (l *listener) touch(f *flow) {
	if f.element != nil {
		f.used = time.Now()
		l.recent.MoveToFront(f.element)
	}
}

// detach makes the client's next datagram start a new flow, and ends this one after its last replies.
func (l *listener) detach(f *flow) {
	delete(l.flows, f.flowKey)
	_ = f.back.SetReadDeadline(f.used.Add(linger))
}

// evict ends the least recently used flows until at most limit remain.
func (l *listener) evict(limit int) {
	for l.recent.Len() > max(0, limit) {
		l.end(l.recent.Back().Value.(*flow))
	}
}

func (l *listener) end(f *flow) {
	if l.flows[f.flowKey] == f {
		delete(l.flows, f.flowKey)
	}
	l.recent.Remove(f.element)
	f.element = nil
	f.server.flows--
	f.back.Close()
}
