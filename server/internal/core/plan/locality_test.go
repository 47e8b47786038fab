package plan

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestGangWaitsForOneSwitchForALimitedTime(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		for i := range 4 {
			c.node(fmt.Sprint("n", i), 1000, 1024, func(n *berthv1.Node) { n.Meta = map[string]string{"switch": fmt.Sprint("s", i%2)} })
		}
		local := func(wait *durationpb.Duration) func(*berthv1.Job) {
			return func(j *berthv1.Job) { j.Groups[0].Locality = &berthv1.Locality{Level: berthv1.LevelSwitch, Wait: wait} }
		}
		c.register(newJob("strict", 3, 1000, asGang, local(nil)))
		c.register(newJob("patient", 3, 1000, asGang, local(durationpb.New(time.Minute))))
		if c.settle(55 * time.Second); c.running("patient") > 0 {
			t.Fatal("the gang has not waited")
		}
		if c.settle(10 * time.Second); c.running("patient") != 3 || c.running("strict") > 0 {
			t.Fatal(describeAll(c.store.View().Allocs("")))
		}
	})
}
