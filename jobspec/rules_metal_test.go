package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestMetalRules(t *testing.T) {
	const image = "image = \"debian\"\n"
	network := func(body string) string { return image + "network {\n" + body + "\n}" }
	for _, c := range []struct{ group, config, want string }{
		{"", image, ""},
		{"", `netboot { kernel = "installer" }`, ""},
		{"", network("interface \"a\" {}\nbond \"b\" { interfaces = [\"a\"] }\nvlan \"v\" {\nlink = \"b\"\nid = 7\nip { addresses = [\"${meta.ip}/24\"] }\n}"), ""},
		{"", "", "exactly one of image and netboot"},
		{"", `image = "https://example.com/disk.raw"`, "not the name of an image"},
		{"", "netboot { kernel = \"k\" }\nkeep_disks = [\"a\"]", "apply only to an image"},
		{"", "netboot {\nkernel = \"k\"\ncmdline = \"a\\nb\"\n}", "control character"},
		{"", image + `keep_disks = ["data-["]`, "invalid glob pattern"},
		{"", image + "root_disk {\nmin_size = \"2GiB\"\nmax_size = \"1GiB\"\n}", "below min_size"},
		{"", network(`bond "b" { interfaces = ["a"] }`), `"a" is not an interface`},
		{"", network("interface \"a\" {}\nbond \"b\" { interfaces = [\"a\"] }\nvlan \"v\" {\nlink = \"a\"\nid = 7\n}"), "neither a bond nor"},
		{"", network("interface \"a\" {\nip { addresses = [\"10.0.0.5\"] }\n}"), "invalid address"},
		{"", image + `cloud_init { ssh_keys = ["AAAA"] }`, "invalid SSH public key"},
		{"network {\nattach \"a\" { security_groups = [\"db\"] }\n}", image, ""},
		{"network {\nattach \"a\" {}\nattach \"b\" {}\n}", image, "only one attach block"},
		{"network {\nattach \"a\" { egress_mbit = 5 }\n}", image, "only address, addresses and security_groups"},
		{"network {\nattach \"a\" {}\nport \"p\" { to = 1 }\n}", image, "except for attach"},
		{"network {\nattach \"a\" {}\n}", `netboot { kernel = "installer" }`, "installer cannot be configured"},
		{"gang = true", image, "does not support gang"},
		{`update { canary = "10%" }`, image, "does not support canaries"},
		{`task "other" { driver = "mock" }`, image, "other tasks"},
	} {
		spec := fmt.Sprintf("job \"j\" {\ngroup \"g\" {\n%s\ntask \"os\" {\ndriver = \"metal\"\nconfig {\n%s\n}\n}\n}\n}", c.group, c.config)
		job, err := Parse([]byte(spec), Options{})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s\nerror = %v, want %q", spec, err, c.want)
		} else if err == nil {
			if job = Canonicalize(job); !job.GetGroups()[0].GetWholeNode() || len(Validate(job)) > 0 {
				t.Errorf("%s\ncanonical form %v has problems: %v", spec, job, Validate(job))
			}
		}
	}
}
