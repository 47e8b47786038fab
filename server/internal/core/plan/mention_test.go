package plan

import (
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMentionsAreStored(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.register(newJob("occupant", 1, 1000))
		c.runBatch(time.Second)
		id := c.register(newJob("late", 1, 1000))
		c.runBatch(time.Second)
		x := c.wantEval(id, berthv1.Evaluation_blocked).GetGroups()[0].GetExplanation()
		shortfall := x.GetNearest()[0].GetShortfalls()[0]
		if !strings.Contains(x.GetRemedies()[0], "occupant") || !strings.Contains(shortfall.GetHeldBy()[0], "occupant") {
			t.Fatalf("the occupant is not named: %v", x)
		}
		for _, m := range []*berthv1.Mention{x.GetRemedyMention(), shortfall.GetHeldByMentions()[0]} {
			if len(m.GetNamespaces()) != 1 || m.GetAnonymous() == "" || strings.Contains(m.GetAnonymous(), "occupant") {
				t.Errorf("mention: %v", m)
			}
		}
	})
}
