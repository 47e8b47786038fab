package workloadkind

import (
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCompleteJob(t *testing.T) {
	defaults := &berthv1.WorkloadDefaults{Network: "lan", Backup: &berthv1.BackupPolicy{Keep: 3}}
	const (
		attach = `"attachments": [{"network": "lan"}]`
		joined = `"network": {` + attach + `}`
		vm     = `"tasks": [{"driver": "qemu", "config": {"image": "a", "nic": [{"name": "eth0"}]}}]`
		bridge = `"network": {"mode": "bridge"}`
	)
	volume := func(backup string) string {
		return bridge + `, "volumes": [{"name": "v", "per_instance": {` + backup + `}}]`
	}
	job := func(fields string) *berthv1.Job {
		j := &berthv1.Job{}
		if err := protojson.Unmarshal([]byte(`{"groups": [{`+fields+`}]}`), j); err != nil {
			t.Fatal(err)
		}
		return j
	}
	for _, c := range []struct {
		name, sent, stored, want string
		warnings                 int
	}{
		{name: "new group", want: joined},
		{name: "joined before", stored: joined, want: joined},
		{name: "older than the defaults", stored: bridge, warnings: 1},
		{name: "own mode", sent: bridge, want: bridge},
		{name: "own network", sent: `"network": {"attachments": [{"network": "b"}]}`, want: `"network": {"attachments": [{"network": "b"}]}`},
		{name: "machine", sent: `"tasks": [{"driver": "metal"}]`, want: `"tasks": [{"driver": "metal"}]`},
		{name: "VM with a NIC", sent: vm, want: vm},
		{name: "VM without backups", sent: vm + `, "backup": {}`, want: vm + `, "backup": {}`},
		{name: "older VM", sent: vm, stored: vm, want: vm},
		{name: "volume", sent: volume(""), want: volume("")},
		{name: "volume with a copy of the policy", sent: volume(""), stored: volume(`"backup": {"keep": 3}`), want: volume(`"backup": {"keep": 3}`)},
		{name: "volume that had its own policy", sent: volume(""), stored: volume(`"backup": {"keep": 9}`), want: volume("")},
		{name: "older volume", sent: volume(""), stored: volume(""), want: volume("")},
		{
			name: "ports", warnings: 2,
			sent: `"network": {"egress_mbit": 5, "ports": [{"count": 2}, {"static": 80, "to": 8080}, {"static": 20000, "count": 3}, {"to": 65535}, {}]}`,
			want: `"network": {"attachments": [{"network": "lan", "egress_mbit": 5}],
				"ports": [{"to": 20003, "count": 2}, {"to": 8080}, {"to": 20000, "count": 3}, {"to": 65535}, {"to": 20005}]}`,
		},
	} {
		var stored *berthv1.Job
		if c.stored != "" {
			stored = job(c.stored)
		}
		sent := job(c.sent)
		if got, warnings := CompleteJob(defaults, sent, stored); !proto.Equal(got, job(c.want)) || len(warnings) != c.warnings || !proto.Equal(sent, job(c.sent)) {
			t.Errorf("%s: got %v, with the warnings %q", c.name, got, warnings)
		}
	}
}
