package api

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
	"github.com/berthd/berth/server/internal/health"
	"github.com/berthd/berth/server/internal/image"
	"github.com/berthd/berth/server/internal/storage/backup"
	"github.com/berthd/berth/server/internal/traffic/certificates"
)

const (
	defaultMaxBackupAge           = 24 * time.Hour
	defaultMinCertificateLifetime = 14 * 24 * time.Hour
	// serverTimeout is how long the check waits for a server's diagnostics.
	serverTimeout = 5 * time.Second
)

func (s operatorService) CheckUpgrade(ctx context.Context, q *berthv1.CheckUpgradeRequest) (*berthv1.UpgradeReport, error) {
	if q.GetMaxBackupAge().AsDuration() < 0 || q.GetMinCertificateLifetime().AsDuration() < 0 {
		return nil, problem.New(problem.Invalid, "", "max_backup_age and min_certificate_lifetime cannot be negative")
	}
	raft, err := s.a.raft.Status(ctx)
	if err != nil {
		return nil, err
	}
	cluster, _ := statusService{a: s.a}.GetHealth(ctx, nil)
	view := s.a.store.View()
	in := upgradecheck.Input{
		Now: time.Now(), Leader: cluster.GetLeader(), HasLeader: cluster.GetHealthy(), FeatureLevel: s.a.store.FeatureLevel(),
		Peers: raft.GetPeers(), Absent: raft.GetAbsent(),
		MaxBackupAge:           cmp.Or(q.GetMaxBackupAge().AsDuration(), defaultMaxBackupAge),
		MinCertificateLifetime: cmp.Or(q.GetMinCertificateLifetime().AsDuration(), defaultMinCertificateLifetime),
		Servers:                s.diagnoseServers(ctx), Certificates: certificateDeadlines(view), Backups: s.a.features.Backup.Deadlines(view),
		LostImages: s.a.features.Image.Keeper.LostImages(ctx, view), SharedClones: image.SharedClones(view),
	}
	in.UnreplacedDestinations = backup.UnreplacedDestinations(view)
	in.OldDefaults = health.OldDefaults(s.a.features.All, view, in.Now)
	if r, status := storagekind.ClusterBackupOf(view); r != nil {
		in.ClusterBackup, in.ClusterBackupFault = status.GetLastBackup(), r.GetStatus().GetReason()
	}
	for n := range view.Nodes("") {
		if !n.IsMachine() {
			in.Nodes = append(in.Nodes, n)
		}
	}
	check := s.a.features.Fleet.Capacity.Simulate(ctx, view).Placement()
	for _, n := range check.Hosts() {
		outcome, err := check.Drain(ctx, n.GetId())
		if err != nil {
			return nil, err
		}
		for a, reason := range plan.DrainHarm(view, outcome) {
			in.Immovable = append(in.Immovable, upgradecheck.Immovable{
				Group: fmt.Sprintf("%s/%s.%s", a.GetNamespace(), a.GetJob(), a.GetGroup()), Node: a.GetNodeName(), Reason: reason,
			})
		}
	}
	return upgradecheck.Check(in), nil
}

// diagnoseServers asks all servers concurrently.
func (s operatorService) diagnoseServers(ctx context.Context) []upgradecheck.Server {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	members := slices.DeleteFunc(slices.Clone(s.a.gossip.Members()), func(m *berthv1.Member) bool { return m.GetState() == "left" })
	servers := make([]upgradecheck.Server, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			q := &berthv1.GetDiagnosticsRequest{Server: m.GetId()}
			if m.GetLeader() && s.a.leadership.IsLeader() {
				q.Server = ""
			}
			d, err := s.GetDiagnostics(ctx, q)
			if problem.Is(err, problem.Unsupported) {
				err = problem.New(problem.Unsupported, "", "its version does not report it")
			}
			servers[i] = upgradecheck.Server{Member: m, Diagnostics: d, Err: err}
		})
	}
	wg.Wait()
	return servers
}

func certificateDeadlines(view *state.View) (all []upgradecheck.Deadline) {
	if roots := view.Authority().GetRoots(); len(roots) > 0 {
		if ca, err := x509.ParseCertificate(roots[0]); err == nil {
			all = append(all, upgradecheck.Deadline{Subject: "the cluster's CA", Remedy: "run berth cluster ca rotate", Time: ca.NotAfter, Vital: true})
		}
	}
	for c := range view.NodeCertificates() {
		if n := view.Node(c.GetNodeId()); n != nil && !c.GetRevoked() && c.GetExpireTime() != nil {
			all = append(all, upgradecheck.Deadline{
				Subject: "the certificate of node " + n.GetName(), Time: c.GetExpireTime().AsTime(), Vital: n.GetStatus() == berthv1.Node_ready,
				Remedy: "a connected agent renews it; after its expiry, rejoin with berth cluster token create -node " + n.GetName(),
			})
		}
	}
	return append(all, certificates.Deadlines(view)...)
}
