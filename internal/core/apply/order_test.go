package apply_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

const site = enableOVN + `
external_network "public" {
  physical { name = "uplink" }
  subnets = ["203.0.113.0/24"]
  ranges  = ["203.0.113.10-203.0.113.99"]
}
address_pool "default" { ranges = ["192.0.2.10-192.0.2.99"] }
network "a" { subnets = ["10.1.0.0/24"] }
network "b" { subnets = ["10.2.0.0/24"] }
`

// block returns an object with one attribute or block on each line.
func block(kind, name string, lines ...string) string {
	return fmt.Sprintf("%s %q {\n%s\n}\n", kind, name, strings.Join(lines, "\n"))
}

func router(name, networks string) string { return block("router", name, "networks = ["+networks+"]") }

func floating(name string, lines ...string) string {
	return block("floating_ip", name, append(lines, `external_network = "public"`)...)
}

func balancer(name string, lines ...string) string {
	return block("load_balancer", name, append(lines, block("listener", "l", "port = 80", `route { service = "web" }`))...)
}

func TestOrder(t *testing.T) {
	const first, second = `address = "203.0.113.50"`, `address = "203.0.113.51"`
	const inPool = `address_pool = "default"`
	const onA = "network = \"a\"\nexternal_network = \"public\""
	const lowest, highest = `address = "203.0.113.10"`, `addresses = ["10.2.0.254"]`
	virtual := func(name string, lines ...string) string {
		return block("virtual_ip", name, append(lines, `network = "b"`, `ports = ["80/tcp"]`)...)
	}
	web := func(network string) string {
		return block("job", "web", block("group", "g", block("service", "web", `port = "http"`), `task "t" { driver = "mock" }`,
			"network {", `attach "`+network+`" {}`, `port "http" { to = 80 }`, "}"))
	}
	nat := func(router string) string { return block("nat64", "n", `router = "`+router+`"`) }
	c := newCluster(t)
	for _, test := range []struct {
		name, file string
		prune      bool
		want       string // the writes, or a part of the error
	}{
		{"start", router("one", `"a", "b"`) + router("two", ``), false, ""},
		{"move to a later router", router("one", `"a"`) + router("two", `"b"`), false, "router/one router/two"},
		{"move to an earlier router", router("one", `"a", "b"`) + router("two", ``), false, "router/two router/one"},
		{"both have the network", router("one", `"a", "b"`) + router("two", `"a"`) + floating("f"), false, `network "a" is already on router "one"`},
		{"new ones share it", router("one", ``) + router("x", `"a"`) + router("y", `"a"`), true, `network "a" is already on router "x"`},
		{"split", router("one", `"a"`) + router("two", `"b"`), false, "router/one router/two"},
		{"swap", router("one", `"b"`) + router("two", `"a"`) + nat("two"), false, "router/two router/one nat64/n"},
		{"rename without pruning", router("one", `"b"`) + router("new", `"a"`) + nat("new"), false, `already on router "two"`},
		{"rename what is in use", router("one", `"b"`) + router("new", `"a"`) + nat("new"), true, "-router/two router/new nat64/n"},
		{"rename, and prune the rest later", router("last", `"b"`), true, "-router/one router/last"},
		{"addresses", floating("f", first) + floating("g", second), true, "floating_ip/f floating_ip/g"},
		{"swap addresses", floating("f", second) + floating("g", first), false, "floating_ip/f floating_ip/g"},
		{"give them to load balancers", balancer("p", onA, first) + balancer("q", onA, second), true, "-floating_ip/g load_balancer/p -floating_ip/f load_balancer/q"},
		{"swap those", balancer("p", onA, second) + balancer("q", onA, first), false, "load_balancer/p load_balancer/q"},
		{"use a pool", balancer("p", inPool, `address = "192.0.2.50"`) + balancer("q", inPool, `address = "192.0.2.51"`), false, "load_balancer/p load_balancer/q"},
		{"swap in the pool", balancer("p", inPool, `address = "192.0.2.51"`) + balancer("q", inPool, `address = "192.0.2.50"`), false, "load_balancer/p load_balancer/q"},
		{"hand over in the pool", balancer("p", inPool) + balancer("q", inPool, `address = "192.0.2.51"`), false, "load_balancer/p load_balancer/q"},
		{"fix the first free addresses", floating("f", lowest) + virtual("v", highest), true, "floating_ip/f virtual_ip/v"},
		{"hand them over", floating("f") + floating("g", lowest) + virtual("v") + virtual("w", highest), false, "floating_ip/f floating_ip/g virtual_ip/v virtual_ip/w"},
		{"hand over to a load balancer", floating("g") + balancer("p", onA, lowest), false, "floating_ip/g load_balancer/p"},
		{"and to another", balancer("p", onA) + balancer("q", onA, lowest), false, "load_balancer/p load_balancer/q"},
		{"take an assigned address", balancer("p", onA, `address = "203.0.113.11"`) + floating("f", `target = "web.g[0]"`), false, "is used by"},
		{"follow a job", web("a") + balancer("r", `address = "10.1.0.60"`), true, "job/web load_balancer/r"},
		{"and move with it", web("b") + balancer("r", `address = "10.2.0.60"`), true, "job/web load_balancer/r"},
	} {
		before, _ := c.export(jobspec.HCL)
		written, err := c.try(site+test.file, test.prune)
		if got := strings.Join(written, " "); err == nil && test.want != "" && got != test.want {
			t.Errorf("%s: wrote %q, want %q", test.name, got, test.want)
		}
		if after, _ := c.export(jobspec.HCL); err != nil && (test.want == "" || !strings.Contains(fmt.Sprint(err, problem.From(err).Causes), test.want) || after != before) {
			t.Fatalf("%s: %v %v, want %q and no writes", test.name, err, problem.From(err).Causes, test.want)
		}
	}
}
