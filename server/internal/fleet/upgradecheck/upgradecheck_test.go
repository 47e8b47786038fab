package upgradecheck

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func healthy(servers int) Input {
	level := berthv1.FeatureLevel()
	in := Input{
		Now: now, MaxBackupAge: 24 * time.Hour, MinCertificateLifetime: 24 * time.Hour, Leader: true, HasLeader: true, FeatureLevel: level,
		Nodes:        []*berthv1.Node{{Name: "n1", Version: "v3", Status: berthv1.Node_ready, FeatureLevel: level}},
		Certificates: []Deadline{{Subject: "the CA", Time: now.AddDate(1, 0, 0), Vital: true}},
		Backups:      []Deadline{{Subject: "volume a", Time: now.Add(-time.Minute)}},
	}
	for i := range servers {
		name := fmt.Sprint("s", i+1)
		in.Peers = append(in.Peers, &berthv1.RaftPeer{Name: name, Voter: true, Alive: true, Leader: i == 0, LastContact: durationpb.New(0)})
		in.Servers = append(in.Servers, Server{
			Member:      &berthv1.Member{Name: name, Version: "v3", FeatureLevel: level},
			Diagnostics: &berthv1.Diagnostics{DiskFreeBytes: 50 << 30, DiskTotalBytes: 100 << 30},
		})
	}
	in.Servers[servers-1].Diagnostics.SnapshotTime = timestamppb.New(now.Add(-time.Hour))
	return in
}

func TestCheck(t *testing.T) {
	for _, test := range []struct {
		want    string // the start of the only finding that is not ok
		servers int
		change  func(*Input)
	}{
		{"", 3, func(*Input) {}},
		{"", 3, func(in *Input) {
			in.Servers[2].Diagnostics.SnapshotTime, in.ClusterBackup = nil, &berthv1.ClusterBackup{Time: timestamppb.New(now)}
		}},
		{"warning backups the cluster backup is not ready: no space", 3, func(in *Input) { in.ClusterBackupFault = "no space" }},
		{"warning images the files of images are missing: debian, shop/web", 3, func(in *Input) { in.LostImages = []string{"shop/web", "debian", "debian"} }},
		{"warning images every namespace can read image clone-twin", 3, func(in *Input) { in.SharedClones = []string{"clone-twin"} }},
		{"warning versions the servers run different versions: v3 (s1, s3); v4 (s2)", 3, func(in *Input) { in.Servers[1].Version = "v4" }},
		{"warning versions agents run other versions than the servers: v2 (n1)", 3, func(in *Input) { in.Nodes[0].Version = "v2" }},
		{"warning versions agents are below", 3, func(in *Input) { in.Nodes[0].FeatureLevel = 4 }},
		{"warning versions the servers refuse agents", 3, func(in *Input) { in.Nodes[0].FeatureLevel = 0 }},
		{"warning versions agents have a higher", 3, func(in *Input) { in.Nodes[0].FeatureLevel++ }},
		{"warning versions the servers support", 3, func(in *Input) { in.FeatureLevel-- }},
		{"failed quorum the cluster has no leader", 3, func(in *Input) { in.Leader, in.HasLeader = false, false }},
		{"failed quorum restarting a server", 3, func(in *Input) { in.Peers[1].Behind = 5000 }},
		{"warning quorum unreachable or lagging: s2", 5, func(in *Input) { in.Peers[1].Unresponsive = true }},
		{"failed quorum restarting a server would lose the quorum; unreachable or lagging: s3", 2, func(in *Input) { in.Absent = []*berthv1.RaftPeer{{Name: "s3", Voter: true}} }},
		{"warning quorum unreachable or lagging: s5", 4, func(in *Input) { in.Absent = []*berthv1.RaftPeer{{Name: "s5", Voter: true}} }},
		{"warning quorum with fewer than three", 1, func(*Input) {}},
		{"warning quorum a follower", 3, func(in *Input) { in.Leader = false }},
		{"warning nodes nodes are not ready: down (n1)", 3, func(in *Input) { in.Nodes[0].Status = berthv1.Node_down }},
		{"warning nodes automation holds nodes: incident/4 (n1)", 3, func(in *Input) { in.Nodes[0].Hold = &berthv1.NodeHold{Owner: "incident/4"} }},
		{"warning nodes nodes have faults: kernel-oops (n1)", 3, func(in *Input) {
			in.Nodes[0].Conditions = []*berthv1.NodeCondition{{Type: berthv1.ConditionCPUPressure}, {Type: berthv1.ConditionKernelOops, StopsPlacement: true}}
		}},
		{"failed disk server s1 has 51200 MiB free", 3, func(in *Input) { in.Servers[0].Diagnostics.RaftBytes = 30 << 30 }},
		{"warning disk server s1 has 5120 MiB free", 3, func(in *Input) { in.Servers[0].Diagnostics.DiskFreeBytes = 5 << 30 }},
		{"warning disk the free space of server s1 is unknown", 3, func(in *Input) { in.Servers[0].Diagnostics, in.Servers[0].Err = nil, errors.New("down") }},
		{"warning disk nodes have disk pressure", 3, func(in *Input) { in.Nodes[0].Taints = []*berthv1.Taint{{Key: berthv1.TaintDiskPressure}} }},
		{"warning certificates the CA expires in 3 hours", 3, func(in *Input) { in.Certificates[0].Time = now.Add(3 * time.Hour) }},
		{"failed certificates the certificate of server s2 expired", 3, func(in *Input) { in.Servers[1].Diagnostics.CertificateExpireTime = timestamppb.New(now) }},
		{"warning backups the last snapshot was saved 60 min ago", 3, func(in *Input) { in.MaxBackupAge = time.Minute }},
		{"warning backups no reachable server", 3, func(in *Input) { in.Servers[2].Diagnostics.SnapshotTime = nil }},
		{"warning backups the backup of volume a has been due for 3 days", 3, func(in *Input) { in.Backups[0].Time = now.AddDate(0, 0, -3) }},
		{"warning defaults job shop/web runs as root", 3, func(in *Input) { in.OldDefaults = []*berthv1.HealthProblem{{Summary: "job shop/web runs as root"}} }},
		{"warning workloads db on n1, n2: stuck", 3, func(in *Input) { in.Immovable = []Immovable{{"db", "n2", "stuck"}, {"db", "n1", "stuck"}} }},
	} {
		in := healthy(test.servers)
		test.change(&in)
		report := Check(in)
		var got []string
		for _, f := range slices.DeleteFunc(report.GetFindings(), func(f *berthv1.UpgradeFinding) bool { return f.GetResult() == ok }) {
			got = append(got, f.GetResult()+" "+f.GetCheck()+" "+f.GetMessage())
		}
		if len(got) != min(len(test.want), 1) || !strings.HasPrefix(strings.Join(got, ""), test.want) || report.GetReady() == strings.HasPrefix(test.want, failed) {
			t.Errorf("ready is %t with %q, want %q", report.GetReady(), got, test.want)
		}
	}
}
