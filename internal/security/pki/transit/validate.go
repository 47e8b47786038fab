package transit

import (
	"crypto/x509"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DefaultMount is the usual path of the engine.
const DefaultMount = "transit"

const (
	maxCA   = 16 << 10
	maxPath = 256
)

// Validate checks a service's settings without contacting it.
func Validate(s *berthv1.KeyService) error {
	invalid := func(field, format string, args ...any) *problem.Error {
		return problem.New(problem.Invalid, "service."+field, format, args...)
	}
	u, err := url.Parse(s.GetUrl())
	switch {
	case err != nil || strings.ContainsAny(s.GetUrl(), "@?#") || len(s.GetUrl()) > maxPath || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http":
		// The error must not repeat a password.
		return invalid("url", "invalid URL of the key service").WithRemedy("use a URL such as https://bao.example.com:8200, without credentials or a query")
	case u.Scheme == "http" && !isLoopback(u.Hostname()):
		return invalid("url", "the key service would receive keys and its token in plain text").WithRemedy("use https, or a proxy on 127.0.0.1")
	case strings.HasSuffix(strings.TrimRight(u.Path, "/"), "/v1"):
		return invalid("url", "the URL of the key service ends in /v1").WithRemedy("leave out /v1, which Berth appends")
	case !isPath(s.GetKey()) || strings.Contains(s.GetKey(), "/"):
		return invalid("key", "invalid key name %.80q", s.GetKey()).WithRemedy("use letters, digits, hyphens, underscores and dots")
	case !isPath(s.GetMount()):
		return invalid("mount", "invalid mount path %.80q", s.GetMount()).WithRemedy("use a path such as %q", DefaultMount)
	case s.GetNamespace() != "" && !isPath(s.GetNamespace()):
		return invalid("namespace", "invalid namespace %.80q", s.GetNamespace()).WithRemedy(`use a path such as "teams/platform"`)
	case s.GetTokenFile() != "" && (!filepath.IsAbs(s.GetTokenFile()) || len(s.GetTokenFile()) > maxPath):
		// The error must not repeat a token that was passed instead of its file.
		return invalid("token_file", "the token file must be an absolute path of at most %d bytes", maxPath).WithRemedy("use a path that exists on every server")
	case len(s.GetCa()) > maxCA || strings.Contains(s.GetCa(), "PRIVATE KEY") || s.GetCa() != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(s.GetCa())):
		return invalid("ca", "the CA must be at most %d KiB of PEM certificates, without a private key", maxCA>>10)
	}
	return nil
}

func isPath(text string) bool {
	ok, _ := regexp.MatchString(`^\w[\w.-]*(/\w[\w.-]*)*$`, text) // compiled on use, because agents link this package
	return ok && len(text) <= maxPath
}

func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}
