package resource

import (
	"cmp"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ACMEIssuer is the kind "acme_issuer".
var ACMEIssuer = &Kind[*berthv1.ACMEIssuer]{
	Info: Info{
		Name: "acme_issuer", Description: "A certificate authority that issues certificates for load balancers by ACME.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SharedWith: "namespaces",
		Trusts: []string{"namespaces", "domains.namespaces", "domains.credentials/"},
	},
	Example:   &berthv1.ACMEIssuer{Directory: "https://acme.example.com/directory", Email: "ops@example.com"},
	Validate:  validateIssuer,
	Variables: domainCredentials,
	Columns: []Column[*berthv1.ACMEIssuer]{
		{"directory", (*berthv1.ACMEIssuer).GetDirectory},
		{"namespaces", func(i *berthv1.ACMEIssuer) string { return cmp.Or(join(i.GetNamespaces()), "all") }},
		{"dns", formatDomains},
	},
}

func init() { ACMEIssuer.Admit = admitIssuer }

var (
	directoryURL = lazyregexp.New(`^https://` + hostPattern + portPattern + `(/[A-Za-z0-9._~%/-]{0,512})?$`)
	emailAddress = lazyregexp.New(`^[A-Za-z0-9._+-]{1,64}@[A-Za-z0-9.-]{1,253}$`)
)

func validateIssuer(i *berthv1.ACMEIssuer) error {
	switch block, _ := pem.Decode([]byte(strings.TrimPrefix(i.GetCa(), "\ufeff"))); {
	case !directoryURL.MatchString(i.GetDirectory()): // the error must not repeat a password
		return invalid("directory", "the directory is not an HTTPS URL without credentials or a query").
			WithRemedy(`use a URL such as "https://acme-v02.api.letsencrypt.org/directory"`)
	case i.GetEmail() != "" && !emailAddress.MatchString(i.GetEmail()):
		return invalid("email", "invalid email address %.80q", i.GetEmail())
	case strings.Contains(i.GetCa(), "PRIVATE KEY"):
		return invalid("ca", "ca contains a private key").WithRemedy("set only the certificates; other users can read the resource")
	case i.GetCa() != "" && (block == nil || block.Type != "CERTIFICATE"):
		return invalid("ca", "ca is not a certificate in PEM form").WithRemedy(`set the file's content: ca = file("ca.pem")`)
	}
	if err := validateDomains(i); err != nil {
		return err
	}
	return checkList("namespaces", i.GetNamespaces(), 1000, "use exact names", func(name string) error {
		if !tenantnet.IsNamespace(name) {
			return fmt.Errorf("invalid namespace %.80q", name)
		}
		return nil
	})
}

func issuesTo(i *berthv1.ACMEIssuer, namespace string) bool {
	return len(i.GetNamespaces()) == 0 || slices.Contains(i.GetNamespaces(), namespace)
}

func admitIssuer(a Admission, i *berthv1.ACMEIssuer) error {
	for r := range a.others("", a.Ref) {
		if !issuesTo(i, r.GetNamespace()) {
			return conflict("namespaces", "%s uses the issuer", a.describe(r)).WithRemedy("change or delete it first")
		}
		if host := unissuableWildcard(i, r.GetNamespace(), LoadBalancer.Spec(r)); host != "" {
			return conflict("domains", "%s needs DNS-01 for %s", a.describe(r), host).WithRemedy("change or delete it first")
		}
	}
	return nil
}
