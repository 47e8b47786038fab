package certificates

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestBackoffStaysWithinRateLimits(t *testing.T) {
	const day = 24 * time.Hour
	var elapsed time.Duration
	for attempts := 0; elapsed < 3650*day; attempts++ {
		if elapsed < time.Hour && attempts >= 5 || attempts-int(elapsed/day) >= 1152 {
			t.Fatalf("%d failures after %s", attempts, elapsed)
		}
		if pause := backoff(attempts); pause > day || elapsed < 20*time.Hour && pause > time.Hour {
			t.Fatalf("a pause of %s after %s", pause, elapsed)
		}
		elapsed += backoff(attempts)
	}
}

// A host that has failed for days is ordered as soon as it resolves to its load balancer.
func TestBackoffEndsWhenDNSMoves(t *testing.T) {
	t.Parallel()
	f, link := newFixture(t), "https://ca.example/unpause?jwt="+strings.Repeat("x", 800)
	f.mockIssuer(func(w http.ResponseWriter, q *http.Request) {
		w.Header().Set("Replay-Nonce", "n")
		if q.Method != http.MethodPost {
			fmt.Fprintf(w, `{"newNonce": "https://%[1]s/n", "newAccount": "https://%[1]s/a", "newOrder": "https://%[1]s/o"}`, q.Host)
			return
		}
		http.Error(w, `{"type": "urn:ietf:params:acme:error:unauthorized", "detail": "visit `+link+`"}`, http.StatusForbidden)
	})
	f.await("the whole link", func() bool { return strings.Contains(f.reason(), link) })
	f.resign()
	address, key := "198.51.100.99", controller.Key{Namespace: "default", Name: variableName("www", sourceACME, "shop.example.com")}
	f.lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr(address)}, nil
	}
	reconcile := func() *berthv1.Variable {
		_, err := f.reconcileHost(t.Context(), key)
		f.must(err)
		v, err := f.read(key.Namespace, key.Name)
		f.must(err)
		return v
	}
	v := reconcile()
	items := maps.Clone(v.GetItems())
	items[itemAttempts], items[itemRetry] = "40", ""
	_, err := f.write(t.Context(), key.Namespace, key.Name, items, v.GetModifyRevision())
	f.must(err)
	reconcile()
	if items = reconcile().GetItems(); items[itemAttempts] != "41" || time.Until(retryTime(items)) < 7*time.Hour {
		t.Errorf("while the host resolves elsewhere: %s attempts, next at %s", items[itemAttempts], items[itemRetry])
	}
	address = f.status().GetAddresses()[0]
	if items = reconcile().GetItems(); items[itemAttempts] != "1" || items[itemElsewhere] != "" {
		t.Errorf("after the change: %s attempts", items[itemAttempts])
	}
}
