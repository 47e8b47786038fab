package sites

import (
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestMirrorsShareADevice(t *testing.T) {
	runtime.LockOSThread() // the thread and its namespace end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skip("cannot create a network namespace:", err)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	links := map[string]netlink.Link{}
	for _, name := range []string{"source", "one", "two"} {
		links[name] = &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: name + "-peer"}
		check(netlink.LinkAdd(links[name]))
	}
	for _, step := range []struct {
		tunnel  string
		on      bool
		filters int
	}{{"one", true, 2}, {"two", true, 3}, {"one", true, 3}, {"one", false, 2}, {"two", false, 0}} {
		for hook := range exemptPriority {
			check(setCopying("source", hook, links[step.tunnel].Attrs().Index, step.on))
			if filters, err := netlink.FilterList(links["source"], hook); err != nil || len(filters) != step.filters {
				t.Fatalf("%+v: hook %x has %v, %v", step, hook, filters, err)
			}
		}
	}
}
