package workloadkind

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestInvalidTimeShares(t *testing.T) {
	for want, change := range map[string]func(*berthv1.TimeShare){
		"needs 2 sides, not 1":       func(s *berthv1.TimeShare) { s.Sides = s.Sides[:1] },
		`"day" is listed twice`:      func(s *berthv1.TimeShare) { s.Sides[1].Name = "day" },
		`"shop/web" overlaps "shop"`: func(s *berthv1.TimeShare) { s.Sides[1].Jobs = []string{"shop/web"} },
		`invalid value "a/b/c"`:      func(s *berthv1.TimeShare) { s.Sides[1].Jobs = []string{"a/b/c"} },
		"1s is not between":          func(s *berthv1.TimeShare) { s.Sides[0].Schedules[0].Duration = durationpb.New(time.Second) },
		"min_turn needs on_demand":   func(s *berthv1.TimeShare) { s.MinTurn = durationpb.New(time.Minute) },
	} {
		spec := proto.CloneOf(TimeShare.Example)
		if change(spec); validateTimeShare(spec) == nil || !strings.Contains(validateTimeShare(spec).Error(), want) {
			t.Errorf("got %v, want %q", validateTimeShare(spec), want)
		}
	}
	groups := &berthv1.TimeShare{Sides: []*berthv1.TimeShareSide{{Name: "a", Jobs: []string{"shop/web", "shop2"}}, {Name: "b", Jobs: []string{"shop/web2"}}}}
	if err := validateTimeShare(groups); err != nil {
		t.Errorf("groups of one job: %v", err)
	}
}
