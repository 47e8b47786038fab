package traffic

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// describeMatch returns a route's conditions.
func describeMatch(r *berthv1.Route) string {
	words := []string{cmp.Or(r.GetHost(), "*") + r.GetPath()}
	if !traffickind.MatchesPrefix(r) {
		words = append(words, "("+r.GetPathType()+")")
	}
	for _, name := range cli.SortedKeys(r.GetHeaders()) {
		words = append(words, name+"="+r.GetHeaders()[name])
	}
	return strings.Join(words, " ")
}

// describeClients lists how a load balancer's listeners identify their clients.
func describeClients(spec *berthv1.LoadBalancer) (lines []string) {
	for _, l := range spec.GetListeners() {
		if tls := l.GetTls(); tls.GetClientOptional() {
			lines = append(lines, l.GetName()+" accepts a client certificate")
		} else if tls.GetClientCa() != "" {
			lines = append(lines, l.GetName()+" requires a client certificate")
		}
		if proxies := l.GetTrustedProxies(); len(proxies) > 0 {
			lines = append(lines, l.GetName()+" trusts the proxies "+strings.Join(proxies, ", "))
		}
	}
	return lines
}
