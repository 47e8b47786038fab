package cgroup

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The memory devices (major 1) stand in for GPUs.
func TestDenyDevices(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("cgroups need root")
	}
	const script = `echo 0 >$0
for d in null zero full ptmx; do (: </dev/$d) && echo r:$d; (: >/dev/$d) && echo w:$d; done`
	for _, v2 := range []bool{false, true} {
		t.Run(fmt.Sprint("v2=", v2), func(t *testing.T) {
			host, err := Probe(fmt.Sprintf("berth-test-devices-%d", os.Getpid()))
			if err != nil {
				t.Fatal(err)
			}
			host.hierarchies = slices.DeleteFunc(host.hierarchies, func(h hierarchy) bool {
				return h.v2 != v2 || !v2 && !slices.Contains(h.controllers, "devices")
			})
			if len(host.hierarchies) == 0 {
				t.Skip("this cgroup version is not mounted")
			}
			defer host.Destroy()
			for want, allow := range map[string][]Device{
				"r:ptmx w:ptmx":                      nil,
				"r:null w:null r:zero r:ptmx w:ptmx": {{1, 3, "rwm"}, {1, 5, "r"}},
			} {
				g := host.Group(fmt.Sprint("allow", len(allow)))
				if err := g.Make(); err != nil {
					t.Fatal(err)
				}
				if err := g.DenyDevices([]uint32{195, 1}, allow); err != nil {
					t.Fatal(err)
				}
				out, err := exec.Command("sh", "-c", script, g.Procs()[0]).Output()
				if got := strings.Join(strings.Fields(string(out)), " "); got != want {
					t.Errorf("opened %q (%v), want %q", got, err, want)
				}
			}
		})
	}
}
