package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestMeshRules(t *testing.T) {
	const task = `
task "t" {
  driver = "exec"
  config { command = "true" }
}`
	network := func(lines ...string) string { return "network {\n" + strings.Join(lines, "\n") + "\n}\n" }
	for _, c := range []struct{ group, want string }{
		{"mesh {}", ""},
		{network(`port "dns" { protocol = "udp" }`) + `mesh { open_ports = ["dns"] }`, ""},
		{network(`port "dns" { protocol = "udp" }`) + "mesh {}", "only single TCP ports"},
		{network(`mode = "host"`) + "mesh {}", `cannot use the network mode "host"`},
		{network(`port "p" { to = 15064 }`) + "mesh {}", "the sidecar uses the ports 15000-15127"},
		{`mesh { open_ports = ["p"] }`, `has no port "p"`},
		{`mesh { certificate_ttl = "25h" }`, "out of range"},
		{`mesh { memory = "8MiB" }`, "at least"},
		{"mesh {\nupstream \"api.shop\" {}\n}", "invalid service name"},
		{network(`attach "blue" {}`) + "mesh {\nupstream \"api\" { namespace = \"shop\" }\n}", "only the services of its own namespace"},
		{`service "a" { protocol = "tcp" }`, "outside the mesh"},
		{network(`port "p" {}`) + "mesh {}\nservice \"a\" { port = \"p\" }\nservice \"b\" { port = \"p\" }", "share a port"},
	} {
		job, err := Parse(fmt.Appendf(nil, "job \"j\" {\ngroup \"g\" {\n%s%s\n}\n}", c.group, task), Options{Filename: "j.hcl"})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.group, err, c.want)
		} else if err == nil && Canonicalize(job).GetGroups()[0].GetNetwork().GetMode() != "bridge" {
			t.Errorf("%s: the default mode is not bridge", c.group)
		}
	}
}
