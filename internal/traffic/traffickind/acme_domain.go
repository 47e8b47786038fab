package traffickind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxACMEDomains = 200
	maxDNSServers  = 16
)

var dnsServer = resource.Pattern(`^` + resource.HostPattern + `:[0-9]{1,5}$`)

// InDomain reports whether a name is a domain or is below it.
func InDomain(name, domain string) bool { return strings.HasSuffix("."+name, "."+domain) }

// DNSAddress returns a DNS server as "HOST:PORT".
func DNSAddress(server string) string {
	if ip, err := netip.ParseAddr(strings.Trim(server, "[]")); err == nil {
		return netip.AddrPortFrom(ip, 53).String()
	}
	if strings.Contains(server, ":") {
		return server
	}
	return server + ":53"
}

// ChallengeDomain returns the dns block through which a namespace may validate a host, or nil.
func ChallengeDomain(i *berthv1.ACMEIssuer, namespace, host string) (longest *berthv1.ACMEDomain) {
	for _, d := range i.GetDomains() {
		// The wildcard's certificate would be valid for the other block's own name.
		if _, parent, _ := strings.Cut(d.GetName(), "."); host == "*."+parent && !slices.Contains(d.GetNamespaces(), namespace) {
			return nil
		}
		if InDomain(host, d.GetName()) && len(d.GetName()) > len(longest.GetName()) {
			longest = d
		}
	}
	if !slices.Contains(longest.GetNamespaces(), namespace) {
		return nil
	}
	return longest
}

// unissuableWildcard returns a wildcard of a load balancer that an issuer cannot validate, or "".
func unissuableWildcard(i *berthv1.ACMEIssuer, namespace string, lb *berthv1.LoadBalancer) string {
	for _, l := range lb.GetListeners() {
		for _, host := range RoutedHosts(l) {
			if l.GetTls().GetAcme() && isWildcard(host) && ChallengeDomain(i, namespace, host) == nil {
				return host
			}
		}
	}
	return ""
}

func domainCredentials(i *berthv1.ACMEIssuer) (all []resource.Variable) {
	for _, d := range i.GetDomains() {
		all = append(all, resource.VariableAt(d.GetCredentials()))
	}
	return all
}

func formatDomains(i *berthv1.ACMEIssuer) string {
	var names []string
	for _, d := range i.GetDomains() {
		names = append(names, d.GetName())
	}
	return resource.Abridge(names)
}

func validateDomains(i *berthv1.ACMEIssuer) error {
	if err := resource.CheckLength("domains", len(i.GetDomains()), maxACMEDomains); err != nil {
		return err
	}
	for n, d := range i.GetDomains() {
		at := fmt.Sprintf("domains[%.253s].", d.GetName())
		if slices.ContainsFunc(i.GetDomains()[:n], func(earlier *berthv1.ACMEDomain) bool { return earlier.GetName() == d.GetName() }) {
			return resource.Invalid(at+"name", "two dns blocks are named %.80q", d.GetName())
		}
		if err := cmp.Or(validateDomain(at, d), validateDNSProvider(at, d)); err != nil {
			return err
		}
	}
	return nil
}

func validateDomain(at string, d *berthv1.ACMEDomain) error {
	const remedy = `use a domain such as "example.com", which includes its wildcards`
	if err := resource.CheckHost(d.GetName(), false); err != nil {
		return resource.Invalid(at+"name", "%w", err).WithRemedy(remedy)
	}
	// Zones for challenges often have a label such as _acme.
	if to := d.GetDelegatedTo(); to != "" && resource.CheckHost(strings.ReplaceAll(to, "_", "x"), false) != nil {
		return resource.Invalid(at+"delegated_to", "invalid domain %.80q", to).WithRemedy("use lower case, without a final dot")
	}
	if len(d.GetNamespaces()) == 0 {
		return resource.Invalid(at+"namespaces", "no namespace may use the domain").WithRemedy("list the namespaces that own its names")
	}
	return cmp.Or(resource.MatchAll(at+"namespaces", resource.TrustedNamespace, "default", d.GetNamespaces()...),
		checkDNSServers(at+"resolvers", d.GetResolvers()...), checkDNSServers(at+"nameservers", d.GetNameservers()...),
		resource.CheckPeriod(at+"propagation_timeout", d.GetPropagationTimeout(), time.Second, time.Hour))
}

func validateDNSProvider(at string, d *berthv1.ACMEDomain) error {
	switch {
	case (d.GetRfc2136() == "") == (d.GetHook() == ""):
		return resource.Invalid(at+"rfc2136", "a dns block needs either rfc2136 or hook")
	case d.GetHook() != "" && !resource.ServiceURL.MatchString(d.GetHook()): // the error must not repeat a password
		return resource.Invalid(at+"hook", "the hook is not an HTTP or HTTPS URL without credentials or a query").WithRemedy(`use a URL such as "https://dns.example.com/acme"`)
	case (d.GetRfc2136() != "" || d.GetCredentials() != "") && !resource.ObjectRef.MatchString(d.GetCredentials()):
		return resource.Invalid(at+"credentials", "credentials does not name a variable").WithRemedy(`store the key with berth var put, and name it as in "ops/tsig"`)
	case d.GetRfc2136() != "":
		return checkDNSServers(at+"rfc2136", d.GetRfc2136())
	}
	return nil
}

func checkDNSServers(field string, servers ...string) error {
	return resource.CheckList(field, servers, maxDNSServers, `use "HOST" or "HOST:PORT"`, func(server string) error {
		address := DNSAddress(server)
		port := address[strings.LastIndexByte(address, ':')+1:]
		if parsed, err := netip.ParseAddrPort("0.0.0.0:" + port); err != nil || parsed.Port() == 0 || !dnsServer.MatchString(address) {
			return fmt.Errorf("invalid DNS server %.80q", server)
		}
		return nil
	})
}
