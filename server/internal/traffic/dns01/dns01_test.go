package dns01

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/testkit/knottest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const primary, secondary, internal = "127.0.0.2", "127.0.0.3", "127.0.0.4"

var challenge = Record{"_acme-challenge.example.test.", "token"}

func providerAt(server string) Provider {
	return Provider{
		Domain:      &berthv1.ACMEDomain{Rfc2136: server, Resolvers: []string{server}, PropagationTimeout: durationpb.New(time.Nanosecond)},
		Credentials: map[string]string{"name": knottest.KeyName, "secret": knottest.KeySecret},
	}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestUpdates(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	knottest.Start(t, primary, "_acme-challenge TXT foreign")
	for _, c := range [][3]string{
		{"name", "Berth.", ""}, {"algorithm", "HMACSHA256", ""}, {"secret", "\ufeff\"" + knottest.KeySecret + "\";\r\n", ""},
		{"name", "other", "BADKEY"}, {"secret", "d3Jvbmc=", "BADSIG; check the key's secret"}, {"algorithm", "hmac-sha512", "BADKEY"},
		{"name", "", `item "name"`}, {"secret", "?", "base64"}, {"algorithm", "hmac-md5", `item "algorithm"`},
	} {
		p := providerAt(primary)
		p.Credentials[c[0]] = c[1]
		wantError(t, p.Present(t.Context(), challenge), c[2])
	}
	p := providerAt(primary)
	wantError(t, p.Present(t.Context(), Record{"_acme-challenge.other.test.", "token"}), "has the zone")
	for _, want := range []string{"[foreign token]", "[foreign]"} {
		if got := knottest.TXT(primary, challenge.Name); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		wantError(t, p.Cleanup(t.Context(), challenge), "")
	}
}

func TestPropagation(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	long := strings.Repeat("x", 250) // the answer does not fit in a datagram
	knottest.Start(t, primary, fmt.Sprintf("@ NS ns2\nns2 A %s\n_acme-challenge TXT %s %[2]s %[2]s", secondary, long))
	p, ctx := providerAt(primary), t.Context()
	wantError(t, p.AwaitPropagation(ctx, challenge), primary+" lacks it")
	wantError(t, p.Present(ctx, challenge), "")
	wantError(t, p.AwaitPropagation(ctx, challenge), "") // the secondary is down

	knottest.Start(t, secondary, "")
	wantError(t, p.AwaitPropagation(ctx, challenge), secondary+" lacks it")
	patient, done := providerAt(primary), make(chan error)
	patient.Domain.PropagationTimeout = nil
	go func() { done <- patient.AwaitPropagation(ctx, challenge) }()
	wantError(t, providerAt(secondary).Present(ctx, challenge), "")
	wantError(t, <-done, "")

	knottest.Start(t, internal, "")
	p.Domain.Resolvers = []string{internal}
	wantError(t, p.AwaitPropagation(ctx, challenge), "split-horizon")
	p.Domain.Nameservers = []string{primary, secondary + ":53"}
	wantError(t, p.AwaitPropagation(ctx, challenge), "")
}

func TestAliases(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	knottest.Start(t, primary, `* CNAME ns
_acme-challenge.shop CNAME hop
hop CNAME Shop.acme
_acme-challenge.thief CNAME _acme-challenge.bank
_acme-challenge.odd CNAME a\036b.acme
_acme-challenge.loop CNAME _acme-challenge.loop`)
	p, ctx := providerAt(primary), t.Context()
	for host, want := range map[string]string{"*.example.test": "", "shop.example.test": "set delegated_to"} {
		name, err := p.RecordName(ctx, host)
		wantError(t, err, "")
		wantError(t, p.Present(ctx, Record{name, "token"}), "")
		wantError(t, p.AwaitPropagation(ctx, Record{name, "token"}), want)
	}
	p.Domain.DelegatedTo = "acme.example.test"
	if name, err := p.RecordName(ctx, "*.shop.example.test"); name != "shop.acme.example.test." {
		t.Errorf("got %q, %v", name, err)
	}
	for _, host := range []string{"thief", "odd", "loop", "ns"} {
		_, err := p.RecordName(ctx, host+".example.test")
		wantError(t, err, "is not delegated")
	}
}
