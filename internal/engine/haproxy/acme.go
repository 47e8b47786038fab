package haproxy

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const challengePath = "/.well-known/acme-challenge/"

// withACMEListener adds a listener for HTTP-01 challenges if one is needed. It redirects other requests.
func withACMEListener(listeners []*berthv1.Listener) []*berthv1.Listener {
	i := slices.IndexFunc(listeners, func(l *berthv1.Listener) bool { return l.GetTls().GetAcme() })
	if i < 0 || slices.ContainsFunc(listeners, func(l *berthv1.Listener) bool { return l.GetPort() == acmePort }) {
		return listeners
	}
	return append(slices.Clone(listeners), &berthv1.Listener{
		Name: "(acme)", Port: acmePort, Protocol: "http", MaxConnections: 256, IdleTimeout: durationpb.New(10 * time.Second),
		AcceptProxy: listeners[i].GetAcceptProxy(), TrustedProxies: listeners[i].GetTrustedProxies(),
		Routes: []*berthv1.Route{{Redirect: &berthv1.RouteRedirect{Scheme: "https", Port: listeners[i].GetPort(), Status: 308}}},
	})
}

// answerChallenges answers the HTTP-01 challenges for the load balancer's own orders. Those of other hosts
// follow the routes, because a service may run its own ACME client.
func (r *renderer) answerChallenges() {
	thumbprint, hosts := r.in.Status.GetAcmeThumbprint(), r.in.acmeHosts()
	if thumbprint == "" || len(hosts) == 0 {
		return
	}
	var entries []string
	for _, host := range hosts {
		entries = append(entries, "^"+hostPattern(host)+"$ own")
	}
	r.line("acl acme_host req.fhdr(host),%s -m str own", r.patternMap("acme", entries, "other"))
	r.line(`http-request return status 200 content-type text/plain lf-string %%[path,field(4,/)].%s if { path_beg %s } acme_host { path,bytes(%d) -m reg ^[A-Za-z0-9_-]+$ }`,
		r.value(thumbprint), challengePath, len(challengePath))
}

// acmeHosts returns the hosts of the listeners that use ACME, except those that a secret or DNS-01 covers.
func (in *Input) acmeHosts() (hosts []string) {
	for _, l := range in.Spec.GetListeners() {
		if !l.GetTls().GetAcme() {
			continue
		}
		for _, host := range traffickind.RoutedHosts(l) {
			_, parent, _ := strings.Cut(host, ".")
			if !slices.ContainsFunc(in.Status.GetCertificates(), func(c *berthv1.CertificateStatus) bool {
				return c.GetListener() == l.GetName() && (c.GetSource() == "secret" && c.GetVariable() != "" || c.GetChallenge() != "") &&
					(slices.Contains(c.GetHosts(), host) || slices.Contains(c.GetHosts(), "*."+parent))
			}) {
				hosts = append(hosts, host)
			}
		}
	}
	return hosts
}
