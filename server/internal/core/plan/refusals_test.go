package plan

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRefusedPlacementBacksOff(t *testing.T) {
	withStorage(t, true, func(c *cluster, _ *storage) {
		c.register(newJob("db", 1, 100, perInstance("fast", 400)))
		c.settle(3 * time.Second)
		c.stop("db", true)
		c.settle(time.Second)
		// The FSM refuses two different claims on one volume, which an earlier release could store.
		job := newJob("db", 1, 100, perInstance("fast", 400), func(j *berthv1.Job) {
			other := proto.CloneOf(j.Groups[0])
			other.Name, other.Volumes = "other", nil
			j.Groups[0].Volumes = append(j.Groups[0].Volumes, &berthv1.VolumeRequest{Name: "source", Source: "data-0", Access: berthv1.AccessReadOnly})
			j.Groups = append(j.Groups, other)
		})
		c.register(job)
		c.settle(3 * time.Minute)
		if n, why := c.loop.Stats().Refused, explained(c, "db"); n < 5 || n > 12 || !strings.Contains(why, "refused the placement") || !strings.Contains(why, "volume data-0") {
			t.Errorf("%d attempts in 3 minutes, explained as: %s", n, why)
		}
		c.setNode(c.allocs("db")[0].GetNodeName(), berthv1.Node_down)
		if c.settle(10 * time.Minute); c.on("n1", "db")+c.on("n2", "db") == 0 || len(c.allocs("db")) < 2 {
			t.Errorf("the other group was not rescheduled:\n%s", c.describe("db"))
		}
		job.Groups[0].Volumes = job.Groups[0].Volumes[:1]
		c.register(job)
		if c.settle(time.Second); explained(c, "db") != "" {
			t.Errorf("the corrected job still waits: %s", explained(c, "db"))
		}
	})
}
