package api

import (
	"strings"
	"testing"
)

// A node's usage includes its running allocations, but not terminal ones.
func TestNodeUsage(t *testing.T) {
	c := newCluster(t, 2)
	c.fleet()
	got := c.members[1].call(t, "GET", "/v1/nodes/n1/usage", "")
	got.want(t, 200)
	for _, want := range []string{
		`"node":{"id":"n1"`,
		`"cells":[{"cell":0,"cpus":"1-3","cpu_milli":"3000","memory_mib":"3072","hugepages":[]}],"devices":[{"id":"gpu1","share_milli":1000}],"disk_mib":"900","ports":[20000]`,
		`"allocs":[{"id":"00000000-0000-0000-0000-000000000001"`,
	} {
		if !strings.Contains(got.body, want) {
			t.Errorf("%s, want %s", got.body, want)
		}
	}
	if n := strings.Count(got.body, `"job":"web"`); n != 1 {
		t.Errorf("%d allocations in %s", n, got.body)
	}
	c.members[0].call(t, "GET", "/v1/nodes/none/usage", "").want(t, 404)
}
