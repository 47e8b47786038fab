package jobspec

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestStandbyIsRefused(t *testing.T) {
	for want, modify := range map[string]func(*berthv1.Job, *berthv1.Group){
		"":                    func(*berthv1.Job, *berthv1.Group) {},
		"run to completion":   func(j *berthv1.Job, _ *berthv1.Group) { j.Type = berthv1.Job_batch },
		"members of a gang":   func(_ *berthv1.Job, g *berthv1.Group) { g.Gang = true },
		"not interchangeable": func(_ *berthv1.Job, g *berthv1.Group) { g.Stateful = &berthv1.Stateful{} },
		"holds a whole node":  func(_ *berthv1.Job, g *berthv1.Group) { g.WholeNode = true },
		"has a single writer": func(_ *berthv1.Job, g *berthv1.Group) { g.Volumes = []*berthv1.VolumeRequest{{Name: "data"}} },
		"take over a fixed address": func(_ *berthv1.Job, g *berthv1.Group) {
			g.Network = &berthv1.Network{Attachments: []*berthv1.NetworkAttach{{Network: "shop", Address: "10.0.0.5"}}}
		},
	} {
		g := &berthv1.Group{Name: "web", Scaling: &berthv1.Scaling{Max: 1, Standby: 1}, Tasks: []*berthv1.Task{{Name: "web", Driver: "mock"}}}
		job := &berthv1.Job{Name: "web", Groups: []*berthv1.Group{g}}
		modify(job, g)
		problems := Validate(Canonicalize(job))
		if got := fmt.Sprint(problems); !strings.Contains(got, want) || want == "" && len(problems) > 0 {
			t.Errorf("got %s, want %q", got, want)
		}
	}
}
