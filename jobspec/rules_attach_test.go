package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestAttachRules(t *testing.T) {
	const mock = `driver = "mock"`
	vm := func(nics string) string { return "driver = \"qemu\"\nconfig {\nimage = \"debian\"\n" + nics + "\n}" }
	for _, test := range []struct{ group, network, task, want string }{
		{`count = 2`, `attach "a" { addresses = ["10.0.0.3", "fd00::3", "10.0.0.4", "fd00::4"] }`, mock, ""},
		{``, "attach \"a\" {}\nport \"http\" { to = 80 }", vm(``), ""},
		{``, `attach "a" {}`, vm("nic \"eth0\" {\nnetwork = \"a\"\nqueues = 2\n}"), ""},
		{``, `mode = "tenant"`, mock, "needs an attach block"},
		{``, "mode = \"bridge\"\nattach \"a\" {}", mock, "cannot have attach blocks"},
		{``, "attach \"a\" {}\nattach \"a\" {}", mock, `"a"`},
		{``, `attach "rival/a" {}`, mock, "its own namespace"},
		{``, "attach \"a\" {}\nport \"http\" {}", mock, "needs a number"},
		{``, "attach \"a\" {}\nport \"http\" { static = 80 }", mock, "not published on the node"},
		{``, `attach "a" { address = "10.0.0.3/24" }`, mock, "invalid address"},
		{``, `attach "a" { mac = "01:00:00:00:00:01" }`, mock, "invalid unicast MAC"},
		{``, `attach "a" { mac = "02:be:00:00:00:53" }`, mock, "reserved"},
		{``, `attach "a" { allowed_addresses = ["any"] }`, mock, "invalid CIDR"},
		{`count = 2`, `attach "a" { address = "10.0.0.3" }`, mock, "cannot share one address"},
		{`count = 2`, `attach "a" { addresses = ["10.0.0.3"] }`, mock, "have only 1"},
		{`count = 2`, `attach "a" { addresses = ["10.0.0.3", "10.0.0.3"] }`, mock, "twice"},
		{`update { canary = "1" }`, `attach "a" { address = "10.0.0.3" }`, mock, "canary"},
		{``, `attach "a" {}`, vm(`nic "eth0" {}`), `mode "user"`},
		{``, `attach "a" {}`, vm(`nic "eth0" { network = "b" }`), "not attached"},
		{``, "attach \"a\" {}\nattach \"b\" {}", vm(`nic "eth0" { network = "a" }`), "no nic connects"},
	} {
		src := fmt.Sprintf("job \"j\" {\ngroup \"g\" {\n%s\nnetwork {\n%s\n}\ntask \"t\" {\n%s\n}\n}\n}", test.group, test.network, test.task)
		job, err := Parse([]byte(src), Options{Format: HCL})
		if err == nil {
			if problems := Validate(Canonicalize(job)); len(problems) > 0 {
				t.Errorf("%s\nthe canonical job is invalid: %v", src, problems)
			}
		}
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(fmt.Sprintf("%+v", err), test.want) {
			t.Errorf("%s\ngot %v, want %q", src, err, test.want)
		}
	}
}
