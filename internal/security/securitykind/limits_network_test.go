package securitykind_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	execTask      = `{"name": "e", "driver": "exec", "config": {"command": "true"}}`
	containerTask = `{"name": "c", "driver": "container", "config": {"image": "app"}}`
	vmTask        = `{"name": "v", "driver": "qemu", "config": {"image": "debian"}}`
	offlineTask   = `{"name": "v", "driver": "qemu", "config": {"image": "debian", "nics": [{"name": "a", "link": false}]}}`
	vfTask        = `{"name": "c", "driver": "container", "config": {"image": "app"}, "resources": {"devices": [{"kind": "vf"}]}}`
)

func jobOf(t *testing.T, tasks, mode string) *berthv1.Job {
	job := &berthv1.Job{}
	if err := protojson.Unmarshal([]byte(`{"name": "j", "groups": [{"name": "g", "tasks": [`+tasks+`]}]}`), job); err != nil {
		t.Fatal(err)
	}
	if mode != "" {
		job.Groups[0].Network = &berthv1.Network{Mode: mode}
	}
	return job
}

func TestNetworkRights(t *testing.T) {
	type rights = securitykind.NetworkRights
	tenant := func(network string, l *berthv1.Limits) rights {
		return rights{Limits: l, Tenant: true, Confined: true, DefaultNetwork: network}
	}
	host := &berthv1.Limits{HostNetwork: new(true)}
	modes := func(list ...string) *berthv1.Limits { return &berthv1.Limits{NetworkModes: list} }
	for _, c := range []struct {
		name        string
		rights      rights
		tasks, mode string
		// stored means that the same spec is stored as the last release stored it.
		stored bool
		want   string
	}{
		{name: "operator's exec", tasks: execTask, want: "host"},
		{name: "operator's container", tasks: containerTask, want: "bridge"},
		{name: "operator's stored container", tasks: containerTask, stored: true, want: "host"},
		{name: "operator's CNI", tasks: containerTask, mode: "cni/lan", want: "cni/lan"},
		{name: "operator's exec in a project", rights: rights{Confined: true}, tasks: execTask, want: "bridge, enforced"},
		{name: "exec", rights: tenant("", nil), tasks: execTask, want: "bridge, enforced"},
		{name: "a grant is no default", rights: tenant("", host), tasks: execTask, want: "bridge, enforced"},
		{name: "stored exec", rights: tenant("", nil), tasks: execTask, stored: true, want: "bridge, enforced"},
		{name: "stored exec with a grant", rights: tenant("", host), tasks: execTask, stored: true, want: "host"},
		{name: "stored container", rights: tenant("net", nil), tasks: containerTask, stored: true, want: "bridge, enforced"},
		{name: "host", rights: tenant("", &berthv1.Limits{}), tasks: execTask, mode: "host", want: "host_network = true"},
		{name: "stored host", rights: tenant("", modes("all")), tasks: execTask, mode: "host", stored: true, want: "host_network = true"},
		{name: "granted host", rights: tenant("", host), tasks: execTask, mode: "host", want: "host"},
		{name: "VM", rights: tenant("", nil), tasks: vmTask, want: "host, enforced"},
		{name: "VM with a sidecar", rights: tenant("", nil), tasks: vmTask + "," + execTask, want: "group of its own"},
		{name: "NAT in a project", rights: tenant("net", nil), tasks: vmTask, want: `network_modes = ["bridge"]`},
		{name: "offline VM in a project", rights: tenant("net", nil), tasks: offlineTask, want: "host, enforced"},
		{name: "bridge in a project", rights: tenant("net", nil), tasks: containerTask, mode: "bridge", want: `network_modes = ["bridge"]`},
		{name: "granted bridge", rights: tenant("net", modes("bridge")), tasks: containerTask, mode: "bridge", want: "bridge, enforced"},
		{name: "another CNI network", rights: tenant("", modes("cni/dmz")), tasks: containerTask, mode: "cni/lan", want: `network_modes = ["cni/lan"]`},
		{name: "granted CNI", rights: tenant("", modes("cni/lan")), tasks: containerTask, mode: "cni/lan", want: "cni/lan"},
		{name: "VF", rights: tenant("", host), tasks: vfTask, want: `network_modes = ["vf"]`},
		{name: "granted VF", rights: tenant("", modes("all")), tasks: vfTask, want: "bridge, enforced"},
	} {
		sent, r := jobOf(t, c.tasks, c.mode), c.rights
		var stored *berthv1.Job
		if c.stored {
			stored = sent
		}
		job := jobspec.Canonicalize(r.DefaultModes(sent, stored))
		r.KeepHostNetwork(job, sent, stored)
		job = r.EnforceEgress(job, stored)
		got := job.GetGroups()[0].NetworkMode()
		if job.GetGroups()[0].GetEnforceEgress() {
			got += ", enforced"
		}
		if err := r.Check(job, stored); err != nil && strings.Contains(problem.From(err).Remedy, c.want) && c.want != "host" {
			continue
		} else if err != nil || got != c.want {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

func TestOperatorKeepsEnforcement(t *testing.T) {
	job := jobspec.Canonicalize(jobOf(t, containerTask, ""))
	stored := securitykind.NetworkRights{Confined: true}.EnforceEgress(job, nil)
	if job.GetGroups()[0].GetEnforceEgress() || !(securitykind.NetworkRights{}).EnforceEgress(job, stored).GetGroups()[0].GetEnforceEgress() {
		t.Error("EnforceEgress has changed its argument, or an operator's update has removed enforce_egress")
	}
}
