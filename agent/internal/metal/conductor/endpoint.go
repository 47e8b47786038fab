package conductor

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/metal/order"
)

const (
	phoneHomePath = "/phone-home/"
	// phoneHomeWait is shorter than cloud-init's timeout of 5 s.
	phoneHomeWait = 4 * time.Second
	// maxRequest is the maximum size of a request in bytes. Any host on the network can send one.
	maxRequest = 4 << 20
	// minToken is the length of the shortest token that a ramdisk may choose.
	minToken = 16
)

// endpoint serves the ramdisk protocol of package order, and phone-home calls from the installed
// OS.
type endpoint struct {
	lease *lease

	mu       sync.Mutex
	machines map[*machine]*expectation
	tokens   map[string]*boot // by hash
}

// expectation is a machine's boot MAC address and its only valid boot, which is nil if there is
// none.
type expectation struct {
	mac  string
	boot *boot
}

func newEndpoint(l *lease) *endpoint {
	return &endpoint{lease: l, machines: map[*machine]*expectation{}, tokens: map[string]*boot{}}
}

// expect sets a machine's only valid boot. The ramdisk of any other boot is rejected, and stops.
func (e *endpoint) expect(m *machine, mac string, b *boot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.drop(m)
	e.machines[m] = &expectation{mac, b}
}

func (e *endpoint) unregister(m *machine) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.drop(m)
}

func (e *endpoint) drop(m *machine) {
	if x := e.machines[m]; x != nil && x.boot != nil {
		if token := x.boot.snapshot().token; e.tokens[token] == x.boot {
			delete(e.tokens, token)
		}
	}
	delete(e.machines, m)
}

// ramdiskHandler serves the HTTPS port.
func (e *endpoint) ramdiskHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+order.PathHello, e.hello)
	mux.HandleFunc("POST "+order.PathReport, e.requireToken(report))
	mux.HandleFunc("GET "+order.PathImage, e.requireToken(func(b *boot, w http.ResponseWriter, r *http.Request) {
		if image := b.snapshot().image; image != nil {
			image.ServeHTTP(w, r)
		} else {
			http.Error(w, "no image is being written", http.StatusServiceUnavailable)
		}
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if e.lease.current() == nil {
			http.Error(w, "the conductor has no contact with the servers", http.StatusServiceUnavailable)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// tokenHash returns "" for a request without a valid token.
func tokenHash(r *http.Request) string {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok || len(token) < minToken {
		return ""
	}
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

func (e *endpoint) requireToken(serve func(*boot, http.ResponseWriter, *http.Request)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		token := tokenHash(r)
		e.mu.Lock()
		b := e.tokens[token]
		e.mu.Unlock()
		if b == nil {
			http.Error(w, "unknown token", http.StatusUnauthorized)
			return
		}
		serve(b, w, r)
	}
}

func decode(w http.ResponseWriter, r *http.Request, limit int64, v any) bool {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(requestTimeout))
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, limit)).Decode(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

func (e *endpoint) hello(w http.ResponseWriter, r *http.Request) {
	hello, token := &order.Hello{}, tokenHash(r)
	if token == "" {
		http.Error(w, "a bearer token is required", http.StatusBadRequest)
	} else if decode(w, r, maxRequest, hello) {
		w.WriteHeader(e.bind(hello, token, r))
	}
}

// bind ties a boot to the token of its first hello, and returns the HTTP status.
func (e *endpoint) bind(hello *order.Hello, token string, r *http.Request) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	status := http.StatusServiceUnavailable // the servers may not have assigned the machine yet
	for _, x := range e.machines {
		if x.mac != hello.System.MAC {
			continue
		}
		status = http.StatusForbidden
		if x.boot == nil || x.boot.id != hello.BootID || e.tokens[token] != nil && e.tokens[token] != x.boot {
			continue
		}
		if bound := x.boot.snapshot().token; bound != "" && bound != token {
			continue
		}
		e.tokens[token] = x.boot
		x.boot.update(func(s *bootState) {
			s.token, s.hello, s.lastContact, s.address = token, hello, time.Now(), host(r.RemoteAddr)
			if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
				s.server = host(local.String())
			}
		})
		return http.StatusNoContent
	}
	return status
}

func host(hostPort string) netip.Addr {
	address, _ := netip.ParseAddrPort(hostPort)
	return address.Addr().Unmap()
}

func report(b *boot, w http.ResponseWriter, r *http.Request) {
	var received order.Report
	if !decode(w, r, maxRequest, &received) {
		return
	}
	var reply order.Reply
	b.update(func(s *bootState) {
		s.report, s.lastContact = received, time.Now()
		if s.order != nil && s.order.ID != received.OrderID { // an order with a config drive is large
			reply.Order = s.order
		}
	})
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reply)
}

// phoneHome records a phone-home call from the installed OS. It acknowledges the call only once
// the servers have stored the result, so the OS calls again if the conductor crashes before that.
func (e *endpoint) phoneHome(w http.ResponseWriter, r *http.Request) {
	if b := e.bootByID(r.PathValue("id")); b != nil {
		b.update(func(s *bootState) { s.caller = host(r.RemoteAddr) })
		ctx, cancel := context.WithTimeout(r.Context(), phoneHomeWait)
		defer cancel()
		select {
		case <-b.settled:
			return
		case <-ctx.Done():
		}
	}
	http.Error(w, "the call is not recorded yet", http.StatusServiceUnavailable)
}

func (e *endpoint) bootByID(id string) *boot {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, x := range e.machines {
		if x.boot != nil && x.boot.id == id {
			return x.boot
		}
	}
	return nil
}
