package traffickind

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
)

func TestMeshValidation(t *testing.T) {
	rule := func(text string) string { return `{'rules': [{` + text + `}]}` }
	route := func(text string) string { return `{'routes': [{` + text + `}]}` }
	listener := func(text string) string {
		return `{'listeners': [{'name': 'l', 'port': 80, 'routes': [{'service': 'vm'}], ` + text + `}]}`
	}
	for _, c := range []struct {
		kind       resource.Definition
		spec, want string
	}{
		{ServicePolicy, `{}`, ""},
		{ServicePolicy, rule(`'namespace': '*', 'methods': ['GET'], 'paths': ['/']`), ""},
		{ServicePolicy, rule(`'methods': ['GET']`), "names no caller"},
		{ServicePolicy, rule(`'namespace': '*', 'job': 'web'`), "any namespace could create"},
		{ServicePolicy, rule(`'namespace': 'a', 'group': 'g'`), "group needs job"},
		{ServicePolicy, rule(`'peer': 'eu', 'job': 'web'`), "one identity"},
		{ServicePolicy, rule(`'job': 'a', 'load_balancer': 'b'`), "either a job or"},
		{ServicePolicy, rule(`'job': 'web/ }'`), "invalid job name"},
		{ServicePolicy, rule(`'job': 'web', 'methods': ['get']`), "invalid HTTP method"},
		{ServicePolicy, rule(`'job': 'web', 'paths': ['/v1/*']`), "not a pattern"},
		{ServicePolicy, rule(`'job': 'web', 'paths': ['/a%2Fb']`), "matches no request"},
		{ServicePolicy, rule(`'job': 'web', 'paths': ['']`), "matches no request"},
		{ServiceRoute, route(`'service': 'api', 'eject_after': 1, 'eject_for': '5s'`), ""},
		{ServiceRoute, route(`'service': 'api', 'eject_for': '5s'`), "without eject_after"},
		{ServiceRoute, route(`'service': 'api', 'proxy_protocol': 'v2'`), "no effect in the mesh"},
		{ServiceRoute, route(`'backends': [{'addresses': ['192.0.2.1:80']}]`), "has no identity"},
		{LoadBalancer, listener(`'mesh_service': 'billing'`), ""},
		{LoadBalancer, listener(`'mesh_service': 'vm'`), "its own service"},
		{LoadBalancer, listener(`'mesh_service': 'billing', 'tls': {}`), "only the mesh's TLS"},
		{LoadBalancer, listener(`'allow_from': ['192.0.2.7', '2001:db8::/32']`), ""},
		{LoadBalancer, listener(`'allow_from': ['192.0.2.7/24']`), "invalid address or CIDR"},
	} {
		spec := c.kind.New()
		if err := protojson.Unmarshal([]byte(strings.ReplaceAll(c.spec, "'", `"`)), spec); err != nil {
			t.Fatal(err)
		}
		if _, err := c.kind.Check(spec); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.spec, err, c.want)
		}
	}
}
