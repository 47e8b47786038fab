package api

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/remediation"
	"github.com/berthd/berth/server/state"
)

// incidentService serves the incidents of nodes.
type incidentService struct {
	berthv1.UnimplementedIncidentServiceServer
	a *API
}

func (a *API) initRepairs() {
	a.incidents = &remediation.Records{Ops: a.NodeOps()}
	a.repairs = &remediation.Controller{Records: a.incidents, Machines: a.metal, Decrypt: a.keyring.Decrypt, Log: a.logger}
	a.repairs.Raft = func(ctx context.Context) (*berthv1.GetRaftResponse, error) { return a.raft.Status(ctx) }
	a.registry.MustRegister(a.repairs)
}

// RunRepairs records incidents and repairs nodes until ctx is cancelled. Only the leader calls it.
func (a *API) RunRepairs(ctx context.Context) { a.repairs.Run(ctx) }

var incidentTopics = []state.Topic{{Table: state.TableResources}}

func (s incidentService) ListIncidents(ctx context.Context, q *berthv1.ListIncidentsRequest) (*berthv1.ListIncidentsResponse, error) {
	return read(ctx, s.a, q, incidentTopics, func(view *state.View) (*berthv1.ListIncidentsResponse, error) {
		resp := &berthv1.ListIncidentsResponse{}
		for _, in := range slices.Backward(s.a.incidents.All(view)) {
			if q.GetActive() && in.Ended() || !slices.Contains([]string{"", in.GetNodeId(), in.GetNodeName()}, q.GetNode()) {
				continue
			}
			in = proto.CloneOf(in)
			in.Timeline, in.Crashes = nil, nil
			for _, f := range in.GetFaults() {
				f.Condition.Evidence = nil
			}
			resp.Incidents = append(resp.Incidents, in)
		}
		return resp, nil
	})
}

func (s incidentService) GetIncident(ctx context.Context, q *berthv1.GetIncidentRequest) (*berthv1.Incident, error) {
	return read(ctx, s.a, q, incidentTopics, func(view *state.View) (*berthv1.Incident, error) { return remediation.Find(view, q.GetId()) })
}

func (s incidentService) CloseIncident(ctx context.Context, q *berthv1.CloseIncidentRequest) (*berthv1.Incident, error) {
	return s.a.incidents.Close(ctx, q.GetId(), q.GetNote())
}
