package fleet

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/remediation"
)

// incidentService serves the incidents of nodes.
type incidentService struct {
	berthv1.UnimplementedIncidentServiceServer
	a *Service
}

var incidentTopics = []state.Topic{{Table: state.TableResources}}

func (s incidentService) ListIncidents(ctx context.Context, q *berthv1.ListIncidentsRequest) (*berthv1.ListIncidentsResponse, error) {
	return rpc.Read(ctx, s.a.Backend, q, incidentTopics, func(view *state.View) (*berthv1.ListIncidentsResponse, error) {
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
	return rpc.Read(ctx, s.a.Backend, q, incidentTopics, func(view *state.View) (*berthv1.Incident, error) { return remediation.Find(view, q.GetId()) })
}

func (s incidentService) CloseIncident(ctx context.Context, q *berthv1.CloseIncidentRequest) (*berthv1.Incident, error) {
	return s.a.incidents.Close(ctx, q.GetId(), q.GetNote())
}
