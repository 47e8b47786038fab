package relay

import (
	"cmp"
	"container/list"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// activeFor is how long after its last datagram a flow counts as active.
const activeFor = 2 * time.Second

// listener is the state of a Listener.
type listener struct {
	wg        *sync.WaitGroup
	accessLog *slog.Logger

	// mu also guards the servers and flows. Opening and closing UDP sockets does not block.
	mu      sync.Mutex
	config  Listener
	sockets map[netip.AddrPort]*net.UDPConn
	servers []*server
	// flows holds the flows that receive their clients' datagrams. recent also holds those that only wait
	// for replies, and starts with the most recently used.
	flows    map[flowKey]*flow
	recent   list.List
	unserved uint64
}

func newListener(wg *sync.WaitGroup, accessLog *slog.Logger) *listener {
	return &listener{wg: wg, accessLog: accessLog, sockets: map[netip.AddrPort]*net.UDPConn{}, flows: map[flowKey]*flow{}}
}

// configure applies a configuration. It returns the error of the first address that it cannot open.
func (l *listener) configure(c Listener) (failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.config
	l.config = c
	l.setServers(c.Servers)
	for address, socket := range l.sockets {
		if !slices.Contains(c.Binds, address) {
			socket.Close()
			delete(l.sockets, address)
		}
	}
	for _, address := range c.Binds {
		if l.sockets[address] != nil {
			continue
		}
		socket, err := listen(address)
		if failure = cmp.Or(failure, err); err == nil {
			l.sockets[address] = socket
			l.wg.Go(func() { l.serve(socket) })
		}
	}
	for _, f := range l.flows {
		switch {
		case !l.allows(f.client.Addr()):
			l.end(f)
		case f.server.weight == 0:
			l.detach(f)
		case c.IdleTimeout != old.IdleTimeout:
			_ = f.back.SetReadDeadline(f.used.Add(c.IdleTimeout))
		}
	}
	return failure
}

func (l *listener) setServers(wanted []Server) {
	known := map[Target]*server{}
	for _, s := range l.servers {
		s.weight, known[s.Target] = 0, s
	}
	for _, w := range wanted {
		if known[w.Target] == nil {
			known[w.Target] = &server{ServerReport: ServerReport{Target: w.Target}}
			l.servers = append(l.servers, known[w.Target])
		}
		known[w.Target].weight += w.Weight
	}
}

func (l *listener) allows(client netip.Addr) bool {
	return len(l.config.AllowFrom) == 0 || slices.ContainsFunc(l.config.AllowFrom, func(p netip.Prefix) bool { return p.Contains(client) })
}

// serve forwards the clients' datagrams until the socket is closed.
func (l *listener) serve(socket *net.UDPConn) {
	for buffer := make([]byte, maxDatagram); ; {
		n, client, err := socket.ReadFromUDPAddrPort(buffer)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		// A failed write has sent nothing. It usually reports the ICMP error of an earlier datagram.
		for range 2 {
			f := l.flowOf(flowKey{socket, client})
			if f == nil {
				break
			}
			if err = send(f.raw, buffer[:n]); err == nil {
				break
			}
			l.handleError(f, err)
		}
	}
}

// report adds the listener's counters to a report, and resets them.
func (l *listener) report(r *Report) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for e := l.recent.Front(); e != nil && time.Since(e.Value.(*flow).used) < activeFor; e = e.Next() {
		e.Value.(*flow).server.Active++
	}
	for _, s := range l.servers {
		r.Servers = append(r.Servers, s.ServerReport)
		s.ServerReport = ServerReport{Target: s.Target}
	}
	l.servers = slices.DeleteFunc(l.servers, func(s *server) bool { return s.weight == 0 && s.flows == 0 })
	r.Unserved[l.config.Name], l.unserved = l.unserved, 0
}

func (l *listener) close() {
	_ = l.configure(Listener{}) // it opens nothing
	l.mu.Lock()
	defer l.mu.Unlock()
	l.evict(0)
}
