package features

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/network/northbound"
)

// hostsWith returns a state with the nodes h1 to h5, whose IDs are their names.
func hostsWith(fill func(*state.Tx)) *state.View {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		for i := 1; i <= 5; i++ {
			tx.PutNode(hostNode(i))
		}
		fill(tx)
	})
	return store.View()
}

func hostNode(i int) *berthv1.Node {
	return &berthv1.Node{Id: fmt.Sprint("h", i), Name: fmt.Sprint("h", i), Address: fmt.Sprint("192.0.2.", i), Status: berthv1.Node_ready}
}

func declared(kind, namespace, name string, spec, details proto.Message) *berthv1.Resource {
	r := &berthv1.Resource{Kind: kind, Namespace: namespace, Name: name, Spec: resource.Encode(spec)}
	if details != nil {
		r.Status = &berthv1.ResourceStatus{Details: resource.Encode(details)}
	}
	return r
}

func volumeIn(pool, node string) *berthv1.Volume {
	return &berthv1.Volume{Namespace: "shop", Name: "data", NodeId: node, Spec: &berthv1.VolumeSpec{Pool: pool}, State: &berthv1.VolumeState{Id: "v1", Pool: pool}}
}

// lose returns the impacts of a loss of hosts, each of which has the server "s" + its name.
func lose(view *state.View, l feature.Loss, hosts ...string) []*berthv1.FailureImpact {
	for _, name := range hosts {
		l.Nodes, l.Servers = append(l.Nodes, view.Node(name)), append(l.Servers, &berthv1.RaftPeer{Id: "s" + name})
	}
	for _, source := range Losses {
		source.Prepare(view)(&l)
	}
	return l.Impacts
}

func expectLoss(t *testing.T, view *state.View, l feature.Loss, hosts, want string) {
	t.Helper()
	var lines []string
	for _, impact := range lose(view, l, strings.Fields(hosts)...) {
		lines = append(lines, strings.TrimSuffix(fmt.Sprint(failure.Label(impact), ": ", impact.GetSummary(), " ", impact.GetDependentNamespaces()), " []"))
	}
	if got := strings.Join(lines, "; "); got != want {
		t.Errorf("without %s:\ngot  %s\nwant %s", hosts, got, want)
	}
}

// cephOn returns a healthy cluster with a disk on each of the first hosts, and monitors on up to three.
func cephOn(hosts int) *berthv1.CephStatus {
	s := &berthv1.CephStatus{Copies: uint32(min(hosts, 3)), Health: storagekind.CephHealthy, HoldsData: true, Monitors: map[string]string{}}
	for i := 1; i <= hosts; i++ {
		name := fmt.Sprint("h", i)
		s.Hosts = append(s.Hosts, &berthv1.CephHostStatus{Name: name, NodeId: name, Disks: []*berthv1.CephDiskStatus{{Osd: "osd." + name, State: storagekind.DiskUp}}})
		if i == 1 || i <= 3 && hosts >= 3 {
			s.Monitors[name] = hostNode(i).GetAddress()
		}
	}
	return s
}

func withCeph(s *berthv1.CephStatus) *state.View {
	return hostsWith(func(tx *state.Tx) {
		tx.PutResource(declared(storagekind.Ceph.Name, "", storagekind.Ceph.FixedName, &berthv1.Ceph{}, s))
		tx.PutResource(declared(storagekind.StoragePool.Name, "", "ceph", &berthv1.StoragePool{Rbd: &berthv1.RBDPool{Ceph: storagekind.Ceph.FixedName}}, nil))
		tx.PutVolume(volumeIn("ceph", ""))
	})
}

func TestCephLosses(t *testing.T) {
	const stops, serves = "lost: Ceph stops all I/O [shop]", "note: Ceph keeps serving, with less redundancy"
	down := func(s *berthv1.CephStatus) {
		s.Health, s.Hosts[len(s.Hosts)-1].Disks[0].State = storagekind.CephDegraded, storagekind.DiskDown
	}
	for name, tc := range map[string]struct {
		hosts               int
		change              func(*berthv1.CephStatus)
		stopped, lost, want string
	}{
		"one host":             {hosts: 1, lost: "h1", want: stops},
		"another host":         {hosts: 1, lost: "h2"},
		"the only monitor":     {hosts: 2, lost: "h1", want: stops},
		"one of two copies":    {hosts: 2, lost: "h2", want: serves},
		"one of three":         {hosts: 3, lost: "h1", want: serves},
		"two hosts of five":    {hosts: 5, lost: "h4 h5", want: stops},
		"during a maintenance": {hosts: 5, stopped: "h5", lost: "h4", want: stops},
		"no spare for a disk":  {hosts: 3, change: down, lost: "h1", want: stops},
		"during a recovery":    {hosts: 5, change: down, lost: "h1", want: "unknown: Ceph may stop all I/O [shop]"},
		"after a recovery":     {hosts: 5, change: func(s *berthv1.CephStatus) { down(s); s.Health = storagekind.CephHealthy }, stopped: "h5", lost: "h1", want: serves},
		"no metadata standby":  {hosts: 3, change: func(s *berthv1.CephStatus) { s.Filesystem = &berthv1.CephFilesystem{Active: "h1"} }, lost: "h1", want: serves + "; lost: the shared volumes in Ceph stop"},
		"a metadata standby": {hosts: 3, change: func(s *berthv1.CephStatus) {
			s.Filesystem = &berthv1.CephFilesystem{Active: "h1", Standbys: []string{"h2"}}
		}, lost: "h1", want: serves},
		"the last S3 gateway":   {hosts: 3, change: func(s *berthv1.CephStatus) { s.Hosts[0].Gateway = &berthv1.CephGateway{Ready: true} }, lost: "h1", want: serves + "; lost: the buckets become unreachable"},
		"Ceph does not respond": {hosts: 3, change: func(s *berthv1.CephStatus) { s.Health = storagekind.CephUnknown }, lost: "h1", want: "unknown: Ceph may stop all I/O [shop]"},
	} {
		t.Run(name, func(t *testing.T) {
			s := cephOn(tc.hosts)
			if tc.change != nil {
				tc.change(s)
			}
			expectLoss(t, withCeph(s), feature.Loss{Stopped: map[string]bool{tc.stopped: true}}, tc.lost, tc.want)
		})
	}
}

// The verdict equals that of trying every set of hosts on which CRUSH may have placed three copies.
func TestCephLossesMatchEveryPlacement(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, domains, gone := cephOn(5), map[int]string{}, map[int]bool{}
		s.AcrossRacks = rapid.Bool().Draw(t, "racks")
		var lost []string
		for i, h := range s.GetHosts() {
			if domains[i] = h.GetName(); s.GetAcrossRacks() {
				if h.Rack = fmt.Sprint("r", i); i >= 3 {
					h.Rack = fmt.Sprint("r", rapid.IntRange(0, 3).Draw(t, "rack"))
				}
				domains[i] = h.GetRack()
			}
			if gone[i] = rapid.Bool().Draw(t, "lost"); gone[i] {
				lost = append(lost, h.GetName())
			}
		}
		twoGone := func(a, b, c int) bool { return gone[a] && gone[b] || gone[a] && gone[c] || gone[b] && gone[c] }
		stops := twoGone(0, 1, 2) // the monitors
		for n := range 5 * 5 * 5 {
			a, b, c := n%5, n/5%5, n/25
			stops = stops || domains[a] != domains[b] && domains[a] != domains[c] && domains[b] != domains[c] && twoGone(a, b, c)
		}
		if got := failure.Worst(lose(withCeph(s), feature.Loss{}, lost...)); got != map[bool]berthv1.FailureOutcome_Verdict{true: failure.Fails, false: failure.Survives}[stops] {
			t.Fatalf("without %v of %v: %s", lost, domains, got)
		}
	})
}

func TestPoolLosses(t *testing.T) {
	const stops, doubtful = "lost: storage pool p stops [shop]", "unknown: storage pool p may stop [shop]"
	files := func(kind, source string) *berthv1.StoragePool {
		return &berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Type: kind, Source: source}}
	}
	for name, tc := range map[string]struct {
		spec          *berthv1.StoragePool
		mounted, want string
	}{
		"NFS":                {spec: files("nfs", "192.0.2.1:/vms"), want: stops},
		"NFS by name":        {spec: files("nfs", "h1.example.com:/vms"), want: stops},
		"NFS by alias":       {spec: files("nfs", "nas:/vms"), mounted: "192.0.2.1", want: stops},
		"NFS elsewhere":      {spec: files("nfs", "192.0.2.10:/vms")},
		"SMB":                {spec: files("cifs", "//h1/vms"), want: stops},
		"an operator's own":  {spec: files("mounted", "/mnt/nas"), mounted: "192.0.2.1", want: stops},
		"GlusterFS":          {spec: files("mounted", "/mnt/gv"), mounted: "h1:/gv", want: doubtful},
		"Lustre":             {spec: files("mounted", "/mnt/fs"), mounted: "192.0.2.1@tcp:/fs", want: doubtful},
		"CephFS":             {spec: files("cephfs", "192.0.2.1:3300,192.0.2.2:3300:/vms"), want: doubtful},
		"CSI":                {spec: &berthv1.StoragePool{Csi: &berthv1.CSIPool{Parameters: map[string]string{"server": "192.0.2.1", "share": "/h4"}}}, want: doubtful},
		"iSCSI":              {spec: &berthv1.StoragePool{Lvm: &berthv1.LVMPool{Targets: []string{"iscsi://192.0.2.1:3260/iqn.a"}}}, want: stops},
		"a monitor of three": {spec: &berthv1.StoragePool{Rbd: &berthv1.RBDPool{Monitors: []string{"192.0.2.1:3300", "192.0.2.2", "192.0.2.3"}}}, want: doubtful},
	} {
		t.Run(name, func(t *testing.T) {
			view := hostsWith(func(tx *state.Tx) {
				client := hostNode(2)
				client.StoragePools, client.Attributes = []*berthv1.NodePool{{Name: "p"}}, map[string]string{failure.FileServerAttribute + "p": tc.mounted}
				tx.PutNode(client)
				tx.PutResource(declared(storagekind.StoragePool.Name, "", "p", tc.spec, nil))
				tx.PutVolume(volumeIn("p", ""))
			})
			expectLoss(t, view, feature.Loss{}, "h1", tc.want)
			expectLoss(t, view, feature.Loss{}, "h4", "")
		})
	}
}

func TestAnUnusedLocalVolumeIsLost(t *testing.T) {
	view := hostsWith(func(tx *state.Tx) { tx.PutVolume(volumeIn(berthv1.LocalStorage, "h1")) })
	failing := feature.Loss{Instances: map[string]string{}}
	expectLoss(t, view, failing, "h1", "lost: volume shop/data is lost")
	expectLoss(t, view, failing, "h2", "")
	expectLoss(t, view, feature.Loss{}, "h1", "") // a host that only stops returns with it
}

func TestNetworkLosses(t *testing.T) {
	network := func(members []string, uplinks ...int) *state.View {
		return hostsWith(func(tx *state.Tx) {
			for _, i := range uplinks {
				n := hostNode(i)
				n.Attributes = map[string]string{tenantnet.AttrDatapath: "kernel", tenantnet.AttrPhysical + "public": "up"}
				tx.PutNode(n)
			}
			status := &berthv1.OVNStatus{Members: map[string]string{}}
			for _, id := range members {
				status.Members[id] = "192.0.2.9"
			}
			tx.PutResource(declared("ovn", "", "default", &berthv1.OVN{}, status))
			tx.PutResource(declared("external_network", "", "internet", &berthv1.ExternalNetwork{Physical: &berthv1.PhysicalNetwork{Name: "public"}}, nil))
			tx.PutResource(declared("network", "shop", "front", &berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/24"}, Gateway: "internet"}, nil))
			tx.PutResource(declared("network", "shop", "back", &berthv1.TenantNetwork{Subnets: []string{"10.1.0.0/24"}}, nil))
		})
	}
	const cutOff = "lost: network shop/front loses its gateway"
	three := []string{"sh1", "sh2", "sh3"}
	if got := northbound.GatewayNodes(network(three, 4, 5)); fmt.Sprint(got) != "map[h4:true h5:true]" {
		t.Errorf("the gateways that a pool keeps on are %v", got)
	}
	expectLoss(t, network(three, 4), feature.Loss{}, "h4", cutOff)
	expectLoss(t, network(three, 4, 5), feature.Loss{}, "h4", "")
	expectLoss(t, network(three, 4, 5), feature.Loss{Stopped: map[string]bool{"h5": true}}, "h4", cutOff)
	expectLoss(t, network(three, 4), feature.Loss{}, "h1", "")
	expectLoss(t, network(three, 4), feature.Loss{}, "h1 h2", "note: the leader creates OVN's databases again [shop]")
	expectLoss(t, network(three[:1], 4), feature.Loss{}, "h1", "lost: tenant networks accept no new instances [shop]")
}

func TestLoadBalancerLosses(t *testing.T) {
	id := func(host string) string { return "00000000-0000-4000-8000-00000000000" + host[1:] }
	balancer := func(announced *berthv1.AnnouncedAddress, hosts ...string) *state.View {
		return hostsWith(func(tx *state.Tx) {
			r := declared("load_balancer", "shop", "front", &berthv1.LoadBalancer{}, &berthv1.LoadBalancerStatus{Announced: announced})
			job := &berthv1.Job{Namespace: "shop", Name: tenantnet.LoadBalancerName("front"), Owner: r.AsOwner(), Version: 1}
			tx.PutResource(r)
			tx.PutJob(job)
			for _, host := range hosts {
				tx.PutAlloc(&berthv1.Alloc{Id: id(host), Namespace: "shop", Job: job.GetName(), JobVersion: 1, NodeId: host, Status: berthv1.Alloc_running})
				tx.SetServices(id(host), []*berthv1.ServiceInstance{{Service: job.GetName(), Ready: true}})
			}
		})
	}
	pooled := &berthv1.AnnouncedAddress{Address: "192.0.2.100"}
	restarts, stranded := feature.Loss{Instances: map[string]string{id("h1"): ""}}, feature.Loss{Instances: map[string]string{id("h1"): failure.Capacity}}
	expectLoss(t, balancer(pooled, "h1"), restarts, "h1", "")
	expectLoss(t, balancer(pooled, "h1"), stranded, "h1", "lost: load_balancer shop/front stops")
	expectLoss(t, balancer(pooled, "h1", "h2"), stranded, "h1", "note: load_balancer shop/front keeps serving with fewer replicas")
	expectLoss(t, balancer(nil, "h1"), restarts, "h1", "lost: load_balancer shop/front loses an address")
	expectLoss(t, balancer(nil, "h1", "h2"), restarts, "h1", "note: load_balancer shop/front loses an address")
}
