package certificates

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/testkit/pebbletest"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPebble(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	replica := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if strings.HasPrefix(q.Host, "elsewhere.") {
			http.NotFound(w, q)
			return
		}
		fmt.Fprintf(w, "%s.%s", path.Base(q.URL.Path), f.status().GetAcmeThumbprint())
	}))
	defer replica.Close()
	ca := pebbletest.Start(t, netip.MustParseAddrPort(replica.Listener.Addr().String()), 9*time.Second)
	f.must(f.set(traffickind.ACMEIssuer, "default", &berthv1.ACMEIssuer{Directory: ca.Directory, Ca: ca.ServerCA, Email: "ops@example.com"}))
	f.must(f.balance(&berthv1.ListenerTLS{Acme: true}, "elsewhere.example.com", "shop.example.com", "www.example.com"))
	f.await("the orders", func() bool {
		return f.sources() == "[cluster[elsewhere.example.com] acme[shop.example.com] acme[www.example.com]]" && strings.Contains(f.reason(), "challenge failed")
	})
	first := f.serving("shop.example.com")
	f.must(ca.Verify(first, "shop.example.com"))

	f.elect()
	f.await("the renewal", func() bool { return !f.serving("shop.example.com")[0].Equal(first[0]) })
	renewed := f.serving("shop.example.com")
	f.must(ca.Verify(renewed, "shop.example.com"))
	if renewed[0].NotBefore.Before(renewTime(first[0]).Truncate(time.Second)) {
		t.Errorf("renewed at %s, before %s", renewed[0].NotBefore, renewTime(first[0]))
	}
}

// mockIssuer makes a handler the issuer of a load balancer with one host.
func (f *fixture) mockIssuer(handler http.HandlerFunc) {
	s := httptest.NewTLSServer(handler)
	f.t.Cleanup(s.Close)
	f.must(f.set(traffickind.ACMEIssuer, "default", &berthv1.ACMEIssuer{Directory: s.URL + "/dir", Ca: encode("CERTIFICATE", s.Certificate().Raw)}))
	f.must(f.balance(&berthv1.ListenerTLS{Acme: true}, "shop.example.com"))
}

func TestRetryAfterSurvivesElection(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var posts atomic.Int32
	f.mockIssuer(func(w http.ResponseWriter, q *http.Request) {
		w.Header().Set("Replay-Nonce", "n")
		if q.Method != http.MethodPost {
			fmt.Fprintf(w, `{"newNonce": "https://%[1]s/n", "newAccount": "https://%[1]s/a", "newOrder": "https://%[1]s/o"}`, q.Host)
			return
		}
		posts.Add(1)
		w.Header().Set("Retry-After", "86400")
		http.Error(w, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many"}`, http.StatusTooManyRequests)
	})
	f.await("the error", func() bool { return strings.Contains(f.reason(), "rateLimited: too many") })
	f.elect()
	wait, err := f.reconcileHost(t.Context(), controller.Key{Namespace: "default", Name: variableName("www", sourceACME, "shop.example.com")})
	if err != nil || wait < 23*time.Hour || posts.Load() != 1 || f.sources() != "[cluster[shop.example.com]]" {
		t.Errorf("the new leader waits %s (%v) after %d requests, and serves %s", wait, err, posts.Load(), f.sources())
	}
}

func TestOnlyTheIssuerIsContacted(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	other := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("another server got a request") }))
	defer other.Close()
	f.mockIssuer(func(w http.ResponseWriter, q *http.Request) { http.Redirect(w, q, other.URL, http.StatusFound) })
	f.await("the error", func() bool { return strings.Contains(f.reason(), "a server other than its directory's") })
	if _, err := newTransport(&berthv1.ACMEIssuer{}); err == nil {
		t.Error("an issuer without a directory is accepted")
	}
}

func TestNextOrder(t *testing.T) {
	issuer := &berthv1.Resource{SpecRevision: 7, Spec: resource.Encode(&berthv1.ACMEIssuer{Directory: "https://a.example"})}
	cert := newCert(t, "a", nil, nil)
	renew := renewTime(cert.Certificate)
	later := renew.Add(time.Hour).Truncate(time.Second)
	retry := later.Format(time.RFC3339)
	for name, c := range map[string]struct {
		items    map[string]string
		due      time.Time
		attempts int
	}{
		"new":             {},
		"issued":          {items: map[string]string{itemCert: cert.certPEM(), itemDirectory: "https://a.example", itemIssuer: "7"}, due: renew},
		"other directory": {items: map[string]string{itemCert: cert.certPEM(), itemDirectory: "https://staging.example", itemIssuer: "6"}},
		"failed renewal":  {items: map[string]string{itemCert: cert.certPEM(), itemDirectory: "https://a.example", itemIssuer: "7", itemAttempts: "3", itemRetry: retry}, due: later, attempts: 3},
		"issuer repaired": {items: map[string]string{itemIssuer: "6", itemAttempts: "3", itemRetry: retry}},
	} {
		if due, attempts := nextOrder(c.items, issuer); !due.Equal(c.due) || attempts != c.attempts {
			t.Errorf("%s: got %s and %d attempts, want %s and %d", name, due, attempts, c.due, c.attempts)
		}
	}
}
