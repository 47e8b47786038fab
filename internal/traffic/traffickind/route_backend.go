package traffickind

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BackendCertificates is the CertificateStatus.listener of the certificates that routes present to backends.
const BackendCertificates = "(backends)"

var requestTarget = resource.Pattern(`^(/[!-"$-~]{0,511})?$`)

// BackendSecrets returns the sorted names of the variables with the certificates that routes present to backends.
func BackendSecrets(lb *berthv1.LoadBalancer) (names []string) {
	for _, l := range lb.GetListeners() {
		for _, r := range l.GetRoutes() {
			if name := r.GetBackendTls().GetSecret(); name != "" {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func validateBackendTLS(at, protocol string, tls *berthv1.BackendTLS) error {
	switch {
	case tls == nil:
		return nil
	case protocol == "tls":
		return resource.Invalid(at, `the protocol "tls" forwards connections that are already encrypted`).WithRemedy(`remove backend_tls, or use the protocol "http" or "tcp"`)
	case tls.GetServerName() == "":
		return resource.Invalid(at+".server_name", "the backends' certificates cannot be verified without a name").WithRemedy("set server_name")
	}
	if err := checkVariableName(tls.GetSecret()); err != nil && tls.GetSecret() != "" {
		return resource.Invalid(at+".secret", "%w", err).WithRemedy(`use a variable's name, such as "tls/client"`)
	}
	return cmp.Or(checkHostField(at+".server_name", tls.GetServerName(), false), resource.CheckAuthorities(at+".ca", tls.GetCa()))
}

func validateAddressCheck(at string, r *berthv1.Route) error {
	const minInterval = 100 * time.Millisecond
	c := r.GetCheck()
	switch {
	case c == nil:
		return nil
	case !slices.ContainsFunc(r.GetBackends(), func(b *berthv1.RouteBackend) bool { return len(b.GetAddresses()) > 0 }):
		return resource.Invalid(at, "check applies only to fixed addresses").WithRemedy("put the check in the service block of the job")
	case !requestTarget.MatchString(c.GetPath()):
		return resource.Invalid(at+".path", "invalid path %.80q", c.GetPath()).WithRemedy(`use up to 512 bytes such as "/healthz", and percent-encode special characters`)
	case c.GetHost() != "" && c.GetPath() == "":
		return resource.Invalid(at+".host", "host has no effect without path").WithRemedy("set path")
	case c.GetInterval() != nil && c.GetInterval().AsDuration() < minInterval:
		return resource.Invalid(at+".interval", "the interval must be at least %s", minInterval)
	case c.GetPath() != "" && r.GetEjectAfter() > 0 && slices.ContainsFunc(r.GetBackends(), func(b *berthv1.RouteBackend) bool { return b.GetService() != "" }):
		return resource.Invalid(at+".path", "with eject_after, the route's services would get the check's requests too").WithRemedy("remove path or eject_after")
	}
	return cmp.Or(checkHostField(at+".host", c.GetHost(), false), checkTimeout(at+".interval", c.GetInterval()), checkTimeout(at+".timeout", c.GetTimeout()))
}
