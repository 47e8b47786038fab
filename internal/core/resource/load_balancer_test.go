package resource_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// check validates a spec as the API does.
func check(t *testing.T, kind resource.Definition, text, want string) {
	t.Helper()
	spec := kind.New()
	if err := protojson.Unmarshal([]byte("{"+text+"}"), spec); err != nil {
		t.Fatal(text, err)
	}
	jobspec.ApplyDefaults(spec)
	if _, err := kind.Check(spec); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want %q", text, err, want)
	}
}

func TestRouteValidation(t *testing.T) {
	const tcp, tls, web = `"protocol": "tcp",`, `"protocol": "tls",`, `"service": "web"`
	for _, c := range []struct{ listener, routes, want string }{
		{"", web + `, "host": "*.example.com", "path": "/a%20b/", "headers": {"X-A": "\"$b\" #c"}, "sticky_cookie": "s", "arch_weights": {"arm64": 2}`, ""},
		{"", `"redirect": {"scheme": "https"}, "rate_limit": 5`, ""},
		{tcp, web + `, "balance": "hash", "proxy_protocol": "v2"`, ""},
		{tcp + `"tls": {},`, web + `, "host": "a.example"`, ""},
		{"", `"path": "/a"`, "no destination"},
		{"", web + `, "backends": [{"service": "b"}]`, "shorthand"},
		{"", `"service": "other/web"`, "without a namespace"},
		{"", web + `, "host": "Shop.example"`, "lower case"},
		{"", web + `, "host": "192.0.2.1"`, "invalid host"},
		{"", web + `, "host": "a.*.example"`, "invalid host"},
		{"", web + `, "host": "a.example\nb"`, "invalid host"},
		{"", web + `, "path": "api"`, "invalid path"},
		{"", web + `, "path": "/a/../b"`, "invalid path"},
		{"", web + `, "path": "/a?b"`, "invalid path"},
		{"", web + `, "path": "/a/*"`, "not a pattern"},
		{"", web + `, "headers": {"A": "1", "a": "2"}`, "twice"},
		{"", web + `, "headers": {"A": "1\r\nB: 2"}`, "invalid value"},
		{"", web + `, "headers": {"Host": "a"}`, "use host"},
		{"", web + `, "rewrite": {"request_headers": {"Content-Length": "0"}}`, "cannot be rewritten"},
		{"", web + `, "hash": "path"`, "no effect"},
		{"", web + `, "balance": "hash", "hash": "header:a b"`, "invalid hash"},
		{"", web + `, "timeout": "0s"`, "between 1ms and 24h"},
		{"", web + `, "arch_weights": {"x86": 1}`, "unknown architecture"},
		{"", `"backends": [{"service": "a", "weight": 0}]`, "weight 0"},
		{"", `"backends": [{"service": "a"}, {"service": "a"}]`, "twice"},
		{"", `"backends": [{"addresses": ["169.254.0.1:80"]}]`, "invalid backend address"},
		{"", `"backends": [{"addresses": ["192.0.2.1:80"], "tag": "a"}]`, "no effect"},
		{"", `"redirect": {"scheme": "http"}`, "same URL"},
		{"", `"redirect": {"port": 81, "status": 200}`, "invalid redirect status"},
		{"", `"redirect": {"port": 81}, "retries": 0`, "retries has no effect"},
		{tcp, web + `, "host": "a.example"`, "no host name"},
		{tcp, web + `, "backend_protocol": "http2"`, "no effect on a tcp listener"},
		{tls, web + `, "path": "/a"`, "no effect on a tls listener"},
		{tls, web + `, "balance": "hash", "hash": "path"`, "only the source"},
		{tls + `"tls": {},`, web, "without decrypting"},
		{`"tls": {"acme": true},`, web, "needs a route with a host"},
		{`"tls": {"acme": true},`, web + `, "host": "*.a.example"`, ""},
		{`"tls": {"secrets": ["@lb/www/key"]},`, web, "invalid variable name"},
		{`"max_client_connections": 2001,`, web, "exceeds max_connections"},
		{"", web + `, "path": "/api"}, {` + web + `, "path": "/apiary"}, {` + web, ""},
		{"", web + `, "host": "*.a.example"}, {` + web + `, "host": "a.example"`, ""},
		{"", web + `, "headers": {"A": "1"}}, {` + web + `, "headers": {"A": "2"}`, ""},
		{"", web + `}, {` + web + `, "path": "/api"`, "unreachable"},
		{"", web + `, "path": "/api/"}, {` + web + `, "path": "/api"`, "unreachable"},
		{"", web + `, "host": "*.a.example", "headers": {"A": "1"}}, {` + web + `, "host": "c.b.a.example", "headers": {"a": "1", "B": "2"}`, "unreachable"},
	} {
		check(t, traffickind.LoadBalancer, `"listeners": [{"name": "l", "port": 8080, `+c.listener+`"routes": [{`+c.routes+`}]}]`, c.want)
	}
}

func TestLoadBalancerValidation(t *testing.T) {
	listener := func(name, rest string) string {
		return `{"name": "` + name + `", "routes": [{"service": "web"}], ` + rest + `}`
	}
	one := `"listeners": [` + listener("a", `"port": 80`) + `]`
	for text, want := range map[string]string{
		one + `, "address_pool": "p", "network": "n"`: "external network",
		one + `, "address": "127.0.0.1"`:              "not a routable",
		one + `, "memory_mib": 8`:                     "at least 32 MiB",
		`"listeners": [` + listener("a", `"port": 80`) + `,` + listener("b", `"port": 80`) + `]`:                                   "already uses port 80",
		`"listeners": [` + listener("a", `"port": 80, "protocol": "tcp"`) + `, {"name": "b", "port": 443, "tls": {"acme": true}}]`: "ACME needs port 80",
	} {
		check(t, traffickind.LoadBalancer, text, want)
	}
	for text, want := range map[string]string{
		`"ranges": ["192.0.2.8/29", "192.0.2.20", "2001:db8::/112"]`: "",
		`"ranges": ["192.0.2.8/29", "192.0.2.1-192.0.2.9"]`:          "overlaps",
		`"ranges": ["126.0.0.1-128.0.0.1"]`:                          "loopback",
		`"ranges": ["192.0.2.9/29"]`:                                 "host bits",
		`"ranges": ["192.0.2.9"], "interface": "a b"`:                "invalid interface",
	} {
		check(t, traffickind.AddressPool, text, want)
	}
}

func TestRoutedServices(t *testing.T) {
	lb := &berthv1.LoadBalancer{Listeners: []*berthv1.Listener{{Routes: []*berthv1.Route{
		{Service: "web"}, {Backends: []*berthv1.RouteBackend{{Service: "web"}, {Service: "api"}, {Addresses: []string{"192.0.2.1:80"}}}},
	}}}}
	if got := traffickind.RoutedServices(lb); !slices.Equal(got, []string{"api", "web"}) {
		t.Error(got)
	}
}
