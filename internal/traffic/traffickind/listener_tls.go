package traffickind

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TLSSecrets returns the sorted names of the variables from which a load balancer takes certificates.
func TLSSecrets(lb *berthv1.LoadBalancer) (names []string) {
	names = BackendSecrets(lb)
	for _, l := range lb.GetListeners() {
		names = append(names, l.GetTls().GetSecrets()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// IssuerOf returns the name of a load balancer's acme_issuer, or "" if it does not use ACME.
func IssuerOf(lb *berthv1.LoadBalancer) string {
	for _, l := range lb.GetListeners() {
		if l.GetTls().GetAcme() {
			return cmp.Or(l.GetTls().GetIssuer(), "default")
		}
	}
	return ""
}

// CheckIssuable returns an error if a host's certificate can only come from a secret.
func CheckIssuable(host string) error {
	if strings.HasSuffix("."+host, ".berth") {
		return fmt.Errorf("cannot issue a certificate for %s: names in berth. are reserved for the cluster", host)
	}
	return nil
}

// validateCertificates checks the certificates of all listeners together.
func validateCertificates(lb *berthv1.LoadBalancer) error {
	if n := len(TLSSecrets(lb)); n > maxSecrets { // an agent watches each of them
		return resource.Invalid("listeners", "the listeners have %d secrets; the limit is %d", n, maxSecrets).WithRemedy("split them into several load balancers")
	}
	for _, l := range lb.GetListeners() {
		tls, at := l.GetTls(), fmt.Sprintf("listeners[%.64s].tls", l.GetName())
		if tls == nil || len(tls.GetSecrets()) > 0 {
			continue
		}
		if issuer := IssuerOf(lb); tls.GetAcme() && cmp.Or(tls.GetIssuer(), "default") != issuer {
			return resource.Invalid(at+".issuer", "another listener uses the issuer %q", issuer).WithRemedy("use one issuer in a load balancer")
		}
		for _, host := range RoutedHosts(l) {
			if err := CheckIssuable(host); err != nil {
				return resource.Invalid(at, "%w", err).WithRemedy("change the host, or provide its certificate in secrets")
			}
		}
	}
	return nil
}

// admitTLS refuses an issuer that the namespace may not use, or that cannot validate a wildcard.
func admitTLS(a resource.Admission, lb *berthv1.LoadBalancer) error {
	name := IssuerOf(lb)
	if name == "" {
		return nil
	}
	if issuer := ACMEIssuer.Spec(a.Resource(ACMEIssuer.Ref("", name))); issuesTo(issuer, a.Ref.GetNamespace()) {
		if host := unissuableWildcard(issuer, a.Ref.GetNamespace(), lb); host != "" && issuer != nil {
			return resource.Invalid("listeners", "the wildcard %q needs DNS-01, and acme_issuer %q does not grant all of its names to namespace %q", host, name, a.Ref.GetNamespace()).
				WithRemedy("ask an operator for a dns block in the issuer, list the hosts, or provide the certificate in secrets")
		}
		return nil
	}
	return problem.New(problem.Denied, "listeners", "namespace %q may not use acme_issuer %q", a.Ref.GetNamespace(), name).
		WithRemedy("choose one from berth get acme_issuer, or ask an operator to add the namespace")
}
