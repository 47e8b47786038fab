package api

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// statusService reports on the responding server and its cluster. Its event stream is in
// events.go.
type statusService struct {
	berthv1.UnimplementedStatusServiceServer
	a *API
}

// maxContactAge is how long a server stays healthy without leader contact. It is much longer than an
// election.
const maxContactAge = 10 * time.Second

func (s statusService) GetMembers(context.Context, *berthv1.GetMembersRequest) (*berthv1.GetMembersResponse, error) {
	return &berthv1.GetMembersResponse{Members: s.a.gossip.Members()}, nil
}

func (s statusService) JoinServers(ctx context.Context, q *berthv1.JoinServersRequest) (*berthv1.JoinServersResponse, error) {
	if len(q.GetAddresses()) == 0 {
		return nil, problem.New(problem.Invalid, "addresses", "no address specified").
			WithRemedy("specify the gossip address of a server, such as 10.0.0.1:7463")
	}
	n, err := s.a.gossip.Join(ctx, q.GetAddresses())
	if n > 0 { // one successful join is enough, because gossip discovers the other servers
		return &berthv1.JoinServersResponse{Joined: uint32(n)}, nil
	}
	return &berthv1.JoinServersResponse{}, err
}

func (s statusService) LeaveServer(ctx context.Context, _ *berthv1.LeaveServerRequest) (*berthv1.LeaveServerResponse, error) {
	return &berthv1.LeaveServerResponse{}, s.a.gossip.Leave(ctx)
}

func (s statusService) GetHealth(context.Context, *berthv1.GetHealthRequest) (*berthv1.Health, error) {
	address, _ := s.a.leadership.Leader()
	contact := s.a.leadership.LastContact()
	h := &berthv1.Health{
		Healthy:       true,
		Leader:        s.a.leadership.IsLeader(),
		LeaderAddress: address,
		LastContact:   durationpb.New(contact),
		Applied:       s.a.store.Revision(),
	}
	if k := s.a.features.Image.Keeper; k != nil && k.Missing() > 0 {
		h.Warnings = append(h.Warnings, "image files are missing; see berth operator upgrade check")
	}
	backup, _ := storagekind.ClusterBackupOf(s.a.store.View())
	if backup.GetStatus().GetReason() != "" {
		h.Warnings = append(h.Warnings, "the cluster backup has failed or is incomplete; see berth get cluster_backup")
	}
	if storagekind.ClusterBackupWarning(backup) != "" { // the health needs no token, so it omits the cause
		h.Warnings = append(h.Warnings, "the cluster backup has an unsafe setting; see \"credentials\" in the disaster recovery guide")
	}
	switch {
	case h.GetLeader():
	case address == "":
		h.Healthy, h.Reason = false, "there is no leader"
	case contact > maxContactAge:
		h.Healthy, h.Reason = false, "no contact with the leader for "+contact.Round(time.Second).String()
	}
	return h, nil
}

func (s statusService) GetVersion(context.Context, *berthv1.GetVersionRequest) (*berthv1.Version, error) {
	v := proto.CloneOf(s.a.version)
	v.ClusterId = s.a.store.View().ClusterID()
	v.FeatureLevel, v.ClusterFeatureLevel = berthv1.FeatureLevel(), s.a.store.FeatureLevel()
	return v, nil
}

// ClusterHealth summarizes the cluster for its peers.
func (a *API) ClusterHealth() *berthv1.ClusterHealth {
	fleet := a.usage.Report(a.store.View()).Fleet
	h := &berthv1.ClusterHealth{
		Version: a.version.GetVersion(), Capacity: fleet.GetCapacity(), Allocated: fleet.GetAllocated(), ReadyNodes: fleet.GetNodes()[berthv1.Node_ready.String()],
	}
	for _, n := range fleet.GetNodes() {
		h.Nodes += n
	}
	for _, m := range a.gossip.Members() {
		if m.GetState() != "left" {
			h.Servers++
		}
		if m.GetState() == "alive" {
			h.AliveServers++
		}
	}
	return h
}
