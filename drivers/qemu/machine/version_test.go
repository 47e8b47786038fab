package machine

import (
	"strings"
	"testing"
)

func TestUserOptionFollowsVersion(t *testing.T) {
	in := plain()
	in.RunAs = "nobody"
	stored, err := Build(*in)
	if err != nil {
		t.Fatal(err)
	}
	const before, after = " -runas nobody ", " -run-with user=nobody "
	for _, c := range []struct{ version, want string }{{"9.0.4", before}, {"9.1.0", after}, {"10.0.2", after}, {"7.2.22", before}} {
		g := in.Host.Guests["amd64"]
		g.Version = c.version
		in.Host.Guests["amd64"] = g
		built, err := Build(*in)
		if err != nil {
			t.Fatal(err)
		}
		stored.AdaptTo(&in.Host)
		for _, m := range []*Machine{built, stored} {
			if line := strings.Join(m.Args, " "); !strings.Contains(line, c.want) {
				t.Errorf("QEMU %s: no %q in %s", c.version, c.want, line)
			}
		}
	}
}
