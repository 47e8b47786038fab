package resource_test

import (
	"fmt"
	"testing"

	"github.com/berthd/berth/internal/traffic/traffickind"
)

func TestProxySettingsValidation(t *testing.T) {
	const web, fixed = `"service": "web"`, `"backends": [{"addresses": ["192.0.2.1:80"]}]`
	const next = ", " + web + "}, {" + web + ", "
	path := func(kind, text string) string { return fmt.Sprintf(`"path_type": %q, "path": %q`, kind, text) }
	for _, c := range []struct{ listener, routes, want string }{
		{"", path("exact", "/app") + `, "redirect": {"path": "/app/"}}, {"path": "/app", ` + web, ""},
		{"", `"path": "/app", "redirect": {"path": "/app/"}`, `path_type = "exact"`},
		{"", path("regex", "/a.*") + `, "redirect": {"path": "/app"}`, "same URL"},
		{"", path("exact", "") + "," + web, "without path"},
		{"", path("regex", "/a(") + "," + web, "missing closing"},
		{"", path("regex", "/(?=a)") + "," + web, "unsupported Perl syntax"},
		{"", path("regex", `\.png$`) + "," + web, "matches no path"},
		{"", path("regex", "/(ab|cd){1000}") + "," + web, "too many repetitions"},
		{"", path("regex", "/a/(.*)") + `, "rewrite": {"path": "/$1"}, ` + web, "cannot refer to a group"},
		{"", path("regex", "/a/(.*)") + `, "redirect": {"path": "/b/$1"}`, `write a literal "$" as "%24"`},
		{"", path("regex", "/a/(.*)") + `, "rewrite": {"path": "/$metadata"}, ` + web, ""},
		{"", path("exact", "/") + next + path("prefix", "/"), ""},
		{"", path("prefix", "/a") + next + path("regex", "/a.*"), ""},
		{"", path("prefix", "/a") + next + path("regex", "/a/.*"), "unreachable"},
		{"", path("prefix", "/a/") + next + path("exact", "/a"), "unreachable"},
		{"", path("regex", "/[ab]") + next + path("exact", "/a"), "unreachable"},
		{"", fixed + `, "check": {"path": "/up?full=1"}, "eject_after": 2`, ""},
		{"", web + `, "check": {}`, "only to fixed addresses"},
		{"", fixed + `, "check": {"path": "/a b"}`, "invalid path"},
		{"", fixed + `, "check": {"interval": "0.01s"}`, "at least 100ms"},
		{"", web + `, "backend_tls": {}`, "server_name"},
		{"", web + `, "backend_tls": {"server_name": "a.test", "ca": "ca.pem"}`, "not valid PEM"},
		{"", web + `, "backend_tls": {"server_name": "a.test", "secret": "@lb/www/key"}`, "invalid variable name"},
		{`"protocol": "tls",`, web + `, "backend_tls": {"server_name": "a.test"}`, "already encrypted"},
		{`"tls": {"client_ca": "-----BEGIN KEY-----\nAA==\n-----END KEY-----\n"},`, web, `has the type "KEY"`},
		{`"tls": {"client_optional": true},`, web, "without client_ca"},
		{`"trusted_proxies": ["10.0.0.1/8"],`, web, "invalid address"},
		{`"protocol": "tcp", "trusted_proxies": ["10.0.0.0/8"],`, web, "no forwarded headers"},
	} {
		check(t, traffickind.LoadBalancer, `"listeners": [{"name": "l", "port": 80, `+c.listener+`"routes": [{`+c.routes+`}]}]`, c.want)
	}
}
