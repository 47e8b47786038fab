package ceph

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// specOf returns a spec with the disks "HOST:DISK".
func specOf(disks ...string) *berthv1.Ceph {
	spec := &berthv1.Ceph{}
	for _, text := range disks {
		name, disk, _ := strings.Cut(text, ":")
		if named(spec.GetHosts(), name) == nil {
			spec.Hosts = append(spec.Hosts, &berthv1.CephHost{Name: name})
		}
		h := named(spec.GetHosts(), name)
		h.Disks = append(h.Disks, disk)
	}
	return spec
}

// running returns the status of a working cluster. An OSD's UUID is "HOST:DISK".
func running(disks ...string) *berthv1.CephStatus {
	s := &berthv1.CephStatus{Created: true, Copies: 3, Health: healthy, Monitors: map[string]string{}}
	followSpec(s, specOf(disks...))
	for i, h := range s.GetHosts() {
		if h.NodeId, h.Monitor = "id-"+h.GetName(), i < 3; h.GetMonitor() {
			s.Monitors[h.GetName()] = "192.0.2.1"
		}
		for _, d := range h.GetDisks() {
			d.Uuid, d.Osd, d.State = h.GetName()+":"+d.GetName(), "osd", storagekind.DiskUp
		}
	}
	return s
}

func monitorsOf(s *berthv1.CephStatus) (names string) {
	for _, h := range s.GetHosts() {
		if h.GetMonitor() {
			names += h.GetName()
		}
	}
	return names
}

func TestChooseMonitors(t *testing.T) {
	for _, tc := range []struct {
		name           string
		status         *berthv1.CephStatus
		declared, down string
		want           string
	}{
		{"one founder", &berthv1.CephStatus{}, "abc", "", "a"},
		{"the founder is not a silent host", &berthv1.CephStatus{}, "abc", "a", "b"},
		{"never two", running("a:1"), "ab", "", "a"},
		{"never two, with a silent host", running("a:1"), "abc", "c", "a"},
		{"three of many", running("c:1"), "abcde", "a", "bcd"},
		{"a monitor that is down stays", running("a:1", "b:1", "c:1"), "abcd", "a", "abc"},
		{"a dropped monitor gets a successor", running("a:1", "b:1", "c:1"), "bcd", "", "abcd"},
		{"monitors that an older state lacks", &berthv1.CephStatus{Created: true, Monitors: map[string]string{"a": "1", "x": "2", "y": "3"}}, "abc", "", "a"},
	} {
		var disks []string
		for _, name := range tc.declared {
			disks = append(disks, string(name)+":1")
		}
		followSpec(tc.status, specOf(disks...))
		chooseMonitors(tc.status, func(h *host) bool { return h.GetName() != tc.down })
		if got := monitorsOf(tc.status); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestUnknownOSDIsKept(t *testing.T) {
	s, spec := running("a:1"), specOf("a:1")
	h := s.GetHosts()[0]
	for range 2 {
		mergeHost(h, &host{Disks: []*disk{{Name: "1", Uuid: "a:1", Osd: "osd"}, {Name: "2", Uuid: "newer", Osd: "osd"}}})
		followSpec(s, spec)
	}
	if order := adminOrder(s, spec); len(order.GetRemoveOsds()) > 0 || !h.GetDisks()[1].GetUndeclared() || notReady(s) != "" {
		t.Errorf("order %v, status %v", order, s)
	}
}

func TestLostDirectoryFormatsNothing(t *testing.T) {
	h := running("a:1").GetHosts()[0]
	mergeHost(h, &host{})
	if disks, removed := wantedDisks(h); len(disks)+len(removed) > 0 || h.GetDisks()[0].GetUuid() != "a:1" {
		t.Errorf("format %v, delete %v, status %v", disks, removed, h)
	}
}

func TestHostRemoval(t *testing.T) {
	s, spec := running("a:1", "b:1", "c:1", "d:1"), specOf("b:1", "c:1", "d:1")
	a := s.GetHosts()[0]
	report := &berthv1.CephReport{Copies: 3, Serving: true, Monitors: s.GetMonitors(), Osds: map[string]string{"a:1": "up", "b:1": "up", "c:1": "up", "d:1": "up"}}
	step := func(spec *berthv1.Ceph, want string) {
		t.Helper()
		followSpec(s, spec)
		order := adminOrder(s, spec)
		_, files := wantedDisks(a)
		if got := fmt.Sprint("remove", order.GetRemoveOsds(), "restore", order.GetRestoreOsds(), "files", files, "hosts", order.GetRemoveHosts()); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
		mergeReport(s, order, report)
	}
	step(spec, "remove[a:1]restore[]files[]hosts[]")
	step(specOf("a:1", "b:1", "c:1", "d:1"), "remove[]restore[a:1]files[]hosts[]")
	step(specOf("a:1", "b:1", "c:1", "d:1"), "remove[]restore[]files[]hosts[]")
	delete(report.Osds, "a:1")
	step(spec, "remove[a:1]restore[]files[]hosts[]")
	chooseMonitors(s, func(*host) bool { return true })
	step(spec, "remove[]restore[]files[a:1]hosts[]") // the successor's monitor has not joined
	report.Monitors["d"] = "192.0.2.4"
	step(spec, "remove[]restore[]files[a:1]hosts[a]")
	mergeHost(a, &host{})
	step(spec, "remove[]restore[]files[]hosts[a]")
}

func TestNotReady(t *testing.T) {
	for want, change := range map[string]func(*berthv1.CephStatus, *host, *disk){
		"": func(s *berthv1.CephStatus, h *host, d *disk) {
			s.Health, h.Problem, d.State = degraded, "the node is down", storagekind.DiskDown
		},
		"host a: no space; disk a:1: timed out": func(_ *berthv1.CephStatus, h *host, d *disk) {
			d.State, d.Problem, h.Problem = storagekind.DiskPending, "timed out", "no space"
		},
		"preparing disk a:1": func(_ *berthv1.CephStatus, _ *host, d *disk) { d.State = storagekind.DiskPending },
		"disk a:1: not empty": func(_ *berthv1.CephStatus, _ *host, d *disk) {
			d.State, d.Problem = storagekind.DiskPending, "not empty"
		},
		"host a: no Ceph":                                func(_ *berthv1.CephStatus, h *host, d *disk) { d.State, h.Problem = storagekind.DiskPending, "no Ceph" },
		"starting the monitor on a":                      func(s *berthv1.CephStatus, _ *host, _ *disk) { delete(s.Monitors, "a") },
		"waiting until all data can be read and written": func(s *berthv1.CephStatus, _ *host, _ *disk) { s.Health, s.Problems = unavailable, []string{"full"} },
		"copying the data to more hosts":                 func(s *berthv1.CephStatus, _ *host, _ *disk) { s.Copies = 2 },
	} {
		s := running("a:1", "b:1", "c:1")
		change(s, s.GetHosts()[0], s.GetHosts()[0].GetDisks()[0])
		if got := notReady(s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAddressOf(t *testing.T) {
	node := &berthv1.Node{Address: "192.0.2.1", HostAddresses: []string{"2001:db8::1", "10.0.9.1", "192.0.2.1"}}
	var got []string
	for _, network := range []string{"", "10.0.9.0/24", "10.0.8.0/24"} {
		address, _ := addressOf(node, network)
		got = append(got, address)
	}
	if want := []string{"192.0.2.1", "10.0.9.1", ""}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMayFound(t *testing.T) {
	for _, c := range []struct {
		name                    string
		hosts, accepted, silent int
		want                    bool
	}{
		{"all accept", 3, 3, 0, true},
		{"one is silent", 3, 2, 1, true},
		{"one of two is silent", 2, 1, 1, true},
		{"most are silent", 3, 1, 2, false},
		{"one refuses", 3, 2, 0, false},
		{"no hosts", 0, 0, 0, false},
	} {
		if got := mayFound(c.hosts, c.accepted, c.silent); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}
