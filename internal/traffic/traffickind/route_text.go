package traffickind

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
)

// Names contain no character that has a meaning in HAProxy's configuration. Paths, tags and header
// values may contain some, so the renderer encodes them.
var (
	headerName  = resource.Pattern(`^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$`)
	headerValue = resource.Pattern(`^([!-~]([ -~]*[!-~])?)?$`)
	cookieName  = resource.Pattern(`^[A-Za-z0-9_][A-Za-z0-9_-]{0,63}$`)
	serviceTag  = resource.Pattern(`^[!-~]{1,255}$`)
	urlPath     = resource.Pattern(`^(/([A-Za-z0-9._~!$&'()*+,;=:@-]|%[0-9A-Fa-f]{2})+)*/?$`)
)

// framingHeaders determine how a message is delimited, so changing them would corrupt connections.
var framingHeaders = []string{"connection", "content-length", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}

func isWildcard(host string) bool { return strings.HasPrefix(host, "*.") }

// HostCovers reports whether a route's host matches every name that another one matches. A wildcard
// stands for one or more labels.
func HostCovers(host, other string) bool {
	return host == other || isWildcard(host) && strings.HasSuffix(other, host[1:])
}

// checkHostField checks a host that may be empty.
func checkHostField(field, host string, wildcard bool) error {
	if err := resource.CheckHost(host, wildcard); err != nil && host != "" {
		return resource.Invalid(field, "%w", err).WithRemedy(`use a DNS name in lower case, such as "shop.example.com", without a scheme, a port or a final dot`)
	}
	return nil
}

func checkPath(field, path string) error {
	const maxLength = 512
	segments := strings.Split(path, "/")
	switch {
	case len(path) > maxLength:
		return resource.Invalid(field, "the path has %d bytes; the limit is %d", len(path), maxLength)
	case !urlPath.MatchString(path) || slices.Contains(segments, ".") || slices.Contains(segments, ".."):
		return resource.Invalid(field, "invalid path %.80q", path).WithRemedy(`use a prefix such as "/api", without a query, and percent-encode special characters`)
	case slices.Contains(segments, "*"):
		return resource.Invalid(field, "path %.80q is a prefix, not a pattern", path).WithRemedy(`remove "/*"`)
	}
	return nil
}

// checkHeaders checks the headers that a route matches, or with rewrite, those that it sets.
func checkHeaders(field string, headers map[string]string, rewrite bool) error {
	const maxLength = 1024
	if err := resource.CheckLength(field, len(headers), maxHeaders); err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		lower, value := strings.ToLower(name), headers[name]
		switch {
		case !headerName.MatchString(name):
			return resource.Invalid(field, "invalid header name %.80q", name).WithRemedy(`use up to 64 letters, digits, "-" and "_"`)
		case seen[lower]:
			return resource.Invalid(field, "header %q is listed twice", name)
		case lower == "host":
			return resource.Invalid(field, "the Host header has a field of its own").WithRemedy("use host")
		case rewrite && slices.Contains(framingHeaders, lower):
			return resource.Invalid(field, "header %q controls the connection, so it cannot be rewritten", name)
		case len(value) > maxLength || !headerValue.MatchString(value) || value == "" && !rewrite:
			return resource.Invalid(field, "invalid value of header %q", name).WithRemedy("use 1 to %d printable ASCII characters, without a space at either end", maxLength)
		}
		seen[lower] = true
	}
	return nil
}

func checkTimeout(field string, d *durationpb.Duration) error {
	if d != nil && (d.AsDuration() < time.Millisecond || d.AsDuration() > 24*time.Hour) {
		return resource.Invalid(field, "%s is not between 1ms and 24h", d.AsDuration())
	}
	return nil
}

func checkBackendAddress(text string) error {
	a, err := netip.ParseAddrPort(text)
	if ip := a.Addr(); err != nil || a.Port() == 0 || ip.Zone() != "" || ip.Is4In6() || !ip.IsGlobalUnicast() && !ip.IsLoopback() {
		return fmt.Errorf("invalid backend address %.80q", text)
	}
	return nil
}

func checkVariableName(name string) error {
	if parts := strings.Split(name, "/"); len(name) > 128 || !resource.VariableName.MatchString(name) || slices.Contains(parts, ".") || slices.Contains(parts, "..") {
		return fmt.Errorf("invalid variable name %.80q", name)
	}
	return nil
}
