package api

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNextPower(t *testing.T) {
	type request = berthv1.PowerAllocRequest
	running := &berthv1.Alloc{Status: berthv1.Alloc_running}
	stopping := &berthv1.Alloc{Status: berthv1.Alloc_running, Power: &berthv1.Power{Off: true, Sequence: 3}}
	for name, c := range map[string]struct {
		alloc   *berthv1.Alloc
		request *request
		want    *berthv1.Power
		refused problem.Kind
	}{
		"stop":                {running, &request{Action: "stop"}, &berthv1.Power{Off: true, Sequence: 1}, ""},
		"stop again":          {stopping, &request{Action: "stop"}, nil, ""},
		"force during a stop": {stopping, &request{Action: "stop", Force: true}, &berthv1.Power{Off: true, Sequence: 4, Timeout: durationpb.New(0)}, ""},
		"start":               {stopping, &request{Action: "start"}, &berthv1.Power{Sequence: 4}, ""},
		"start again":         {running, &request{Action: "start"}, nil, ""},
		"reboot":              {running, &request{Action: "reboot"}, &berthv1.Power{Sequence: 1, RebootSequence: 1}, ""},
		"reboot while off":    {stopping, &request{Action: "reboot"}, nil, problem.Conflict},
		"forced start":        {stopping, &request{Action: "start", Force: true}, nil, problem.Invalid},
		"negative timeout":    {running, &request{Action: "stop", Timeout: durationpb.New(-time.Second)}, nil, problem.Invalid},
		"unknown action":      {running, &request{Action: "halt"}, nil, problem.Invalid},
	} {
		got, err := nextPower("db", c.alloc, c.request)
		if !proto.Equal(got, c.want) || (err != nil) != (c.refused != "") || err != nil && !problem.Is(err, c.refused) {
			t.Errorf("%s: got %v, %v; want %v, %q", name, got, err, c.want, c.refused)
		}
	}
}
