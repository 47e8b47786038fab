package ceph

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestChoose(t *testing.T) {
	hosts := []*berthv1.HostDisks{
		{NodeId: "1", NodeName: "a", Fsid: "ours", CephHost: "a", Disks: []*berthv1.HostDisk{
			{Name: "empty"}, {Name: "data", Device: "/dev/sdb", Content: "xfs"}, {Name: "root", Content: "gpt", Unusable: "mounted"},
			{Name: "renamed", DeclaredAs: "osd", Unusable: "used by Ceph"}, {Name: "leaving", DeclaredAs: "leaving", Unusable: "used by Ceph"},
		}},
		{NodeId: "2", NodeName: "b", Disks: []*berthv1.HostDisk{{Name: "empty"}}},
		{NodeId: "3", NodeName: "foreign", Fsid: "theirs", Disks: []*berthv1.HostDisk{{Name: "empty"}}},
		{NodeId: "4", NodeName: "bare", Problem: "ceph-mon is not installed", Disks: []*berthv1.HostDisk{{Name: "empty"}}},
		{NodeId: "5", NodeName: "reinstalled", Disks: []*berthv1.HostDisk{{Name: "empty"}}},
	}
	status := &berthv1.CephStatus{Hosts: []*berthv1.CephHostStatus{
		{Name: "a", NodeId: "1", Disks: []*berthv1.CephDiskStatus{{Name: "osd", Osd: "osd.0"}, {Name: "leaving", Osd: "osd.1", Removing: true}}},
		{Name: "reinstalled", NodeId: "old"},
	}}
	for _, tc := range []struct{ targets, wipes, want, refusal string }{
		{want: "a:empty b:empty"},
		{targets: "b", want: "b:empty"},
		{wipes: "a:/dev/sdb", want: "a:empty a:data(wipe) b:empty"},
		{targets: "b", wipes: "a:data", want: "a:data(wipe) b:empty"},
		{targets: "a:renamed", wipes: "a:renamed", want: ""},
		{targets: "a:leaving", want: "a:leaving"},
		{targets: "a:data", refusal: "add -wipe a:data"},
		{wipes: "a:root", refusal: "mounted"},
		{wipes: "b:data", refusal: `is named "b:data"`},
		{targets: "foreign", refusal: "-adopt theirs"},
		{wipes: "bare:empty", refusal: "not installed"},
		{targets: "reinstalled", refusal: "an earlier node"},
	} {
		p := &plan{
			spec:   &berthv1.Ceph{Hosts: []*berthv1.CephHost{{Name: "a", Disks: []string{"osd"}}}},
			status: status, fsid: "ours", targets: strings.Fields(tc.targets), wipes: strings.Fields(tc.wipes),
		}
		err := p.choose(hosts)
		var got []string
		for _, c := range p.added {
			got = append(got, c.host.GetNodeName()+":"+c.disk.GetName()+map[bool]string{true: "(wipe)"}[c.wipe])
		}
		if (err != nil) != (tc.refusal != "") || err != nil && !strings.Contains(err.Error(), tc.refusal) || err == nil && strings.Join(got, " ") != tc.want {
			t.Errorf("%+v: got %v, %v", tc, got, err)
		}
	}
}
