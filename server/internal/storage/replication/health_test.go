package replication

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
)

func TestHealth(t *testing.T) {
	type status = berthv1.ReplicationStatus
	round, copied := &berthv1.ReplicationRound{Id: round1}, timestamppb.New(noon)
	unavailable := problem.New(problem.Unavailable, "", "unavailable")
	for name, c := range map[string]struct {
		status  *status
		outcome error
		after   time.Duration
		want    string
	}{
		"the VM is being created":       {&status{}, controllers.Waiting("volume"), 20 * time.Minute, "settling"},
		"the VM is starting":            {&status{Role: primary}, unavailable, 20 * time.Minute, "settling"},
		"the VM never starts":           {&status{Role: primary}, unavailable, 2 * time.Hour, "warning"},
		"a first copy at the primary":   {&status{Role: primary, Round: round}, nil, 10 * time.Hour, "settling"},
		"a first copy at the standby":   {&status{Role: standby}, nil, 10 * time.Hour, "settling"},
		"a first copy never ends":       {&status{Role: primary, Round: round}, nil, 25 * time.Hour, "warning"},
		"a first copy is refused":       {&status{Role: primary}, errors.New("refused"), 5 * time.Minute, "warning"},
		"a first copy loses its link":   {&status{Role: primary, Round: round}, unavailable, 5 * time.Minute, "warning"},
		"no peer after a failover":      {&status{Role: primary, Forced: true}, unavailable, 5 * time.Minute, "warning"},
		"a stale copy":                  {&status{Role: standby, CopyId: round1, CopyTime: copied}, nil, 16 * time.Minute, "warning"},
		"a divergence":                  {&status{Role: primary, Diverged: true}, errDiverged, time.Second, "critical"},
		"a discard":                     {&status{Role: berthv1.RoleDiscarding, Diverged: true}, nil, 5 * time.Minute, "settling"},
		"a switchover":                  {&status{Role: demoting, CopyId: round1, CopyTime: copied}, nil, 5 * time.Minute, "settling"},
		"a switchover has stalled":      {&status{Role: demoting, CopyId: round1, CopyTime: copied}, nil, 11 * time.Minute, "critical"},
		"the peer has not taken over":   {&status{Role: standby, Released: true, CopyId: round1, CopyTime: copied}, errors.New("no"), 11 * time.Minute, "warning"},
		"the peer is still taking over": {&status{Role: standby, Released: true, CopyId: round1, CopyTime: copied}, errors.New("no"), 2 * time.Minute, "settling"},
	} {
		c.status.FirstCopy = awaitsFirstCopy(c.status, c.outcome)
		res := &berthv1.Resource{Spec: resource.Encode(&berthv1.Replication{Schedule: "@every 5m"}), Status: &berthv1.ResourceStatus{Details: resource.Encode(c.status)}}
		p, got := feature.Problem{Since: noon}, "warning"
		if describe(&feature.Report{Now: noon.Add(c.after)}, res, &p); p.Settling {
			got = "settling"
		} else if p.Critical {
			got = "critical"
		}
		if got != c.want {
			t.Errorf("%s: got %s (%s), want %s", name, got, p.Summary, c.want)
		}
	}
}
