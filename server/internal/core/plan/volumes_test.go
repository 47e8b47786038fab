package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withVolumes adds the named volume "data" and the read-only host volume "certs" to a node.
func withVolumes(n *berthv1.Node) {
	n.Volumes = []*berthv1.Volume{
		{Namespace: "default", Name: "data", Type: berthv1.VolumeNamed},
		{Name: "certs", Type: berthv1.VolumeHost, ReadOnly: true},
	}
}

func claiming(kind, name, access string) func(*berthv1.Job) {
	return func(j *berthv1.Job) {
		j.Groups[0].Volumes = []*berthv1.VolumeRequest{{Name: name, Type: kind, Access: access}}
	}
}

func TestVolumeClaims(t *testing.T) {
	for pair, together := range map[string]bool{
		"single-writer single-writer": false, "single-writer shared": false, "shared single-writer": false,
		"shared shared": true, "single-writer read-only": true, "read-only single-writer": true,
	} {
		withLoop(t, func(c *cluster) {
			first, second, _ := strings.Cut(pair, " ")
			c.node("n1", 8000, 4000)
			c.node("n2", 8000, 4000, withVolumes)
			c.register(newJob("first", 1, 100, claiming("named", "data", first)))
			c.settle(time.Second)
			c.register(newJob("second", 1, 100, claiming("named", "data", second)))
			c.settle(time.Second)
			if got := c.running("second") == 1; got != together || c.running("first") != 1 {
				t.Errorf("%s: run together = %t, want %t", pair, got, together)
			}
			c.stop("first", true)
			c.settle(time.Second)
			if got := c.describe("second"); got != "second.g[0] v1 on n2: run, running\n" || c.refused > 0 {
				t.Errorf("%s: after the first job stopped (%d refused):\n%s", pair, c.refused, got)
			}
		})
	}
}

func TestVolumeExplanations(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 8000, 4000, withVolumes)
		c.register(newJob("db", 1, 100, claiming("named", "data", "")))
		c.settle(time.Second)
		for want, claim := range map[string]func(*berthv1.Job){
			"volume data is in use by another writer":      claiming("named", "data", "shared"),
			"berth volume create -namespace default certs": claiming("named", "certs", ""),
			"no node has host volume data":                 claiming("host", "data", ""),
			"host volume certs is read-only":               claiming("host", "certs", ""),
		} {
			outcome, err := DryRun(c.store.View(), newJob("other", 1, 100, claim), time.Now())
			if err != nil || !strings.Contains(fmt.Sprint(outcome), want) {
				t.Errorf("want %q in %v, %v", want, outcome, err)
			}
		}
	})
}

func TestWriterStaysWithItsVolume(t *testing.T) {
	withLoop(t, func(c *cluster) {
		want := func(step string, running, allocs int) {
			t.Helper()
			if got := c.describe("db"); c.running("db") != running || len(c.allocs("db")) != allocs || strings.Contains(got, "n2") || c.refused > 0 {
				t.Fatalf("%s (%d refused):\n%s", step, c.refused, got)
			}
		}
		c.node("n1", 8000, 4000)
		c.node("n2", 8000, 4000)
		db := newJob("db", 1, 100, claiming("named", "data", ""))
		c.register(db)
		c.settle(time.Second)
		want("without the volume", 0, 0)
		c.node("n1", 8000, 4000, withVolumes)
		c.settle(time.Second)
		want("volume created", 1, 1)

		db.Groups[0].Tasks[0].Env = map[string]string{"V": "2"}
		c.register(db)
		time.Sleep(time.Second)
		if all := c.allocs("db"); len(all) != 1 || all[0].Wanted() {
			t.Fatalf("the old writer must exit before the new one is placed:\n%s", c.describe("db"))
		}
		c.settle(time.Second)
		want("updated", 1, 2)

		change := func(f *berthv1.NodesChanged) {
			f.NodeIds = []string{nodeID("n1")}
			c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: f}})
			c.settle(time.Second)
		}
		change(&berthv1.NodesChanged{Drain: &berthv1.Drain{StartTime: timestamppb.Now(), Deadline: timestamppb.New(time.Now().Add(5 * time.Second))}})
		want("draining", 1, 2)
		c.settle(5 * time.Second)
		want("past the drain's deadline", 0, 2)
		change(&berthv1.NodesChanged{EndDrain: true, Eligibility: berthv1.Node_eligible.Enum()})
		want("eligible again", 1, 3)

		c.setNode("n1", berthv1.Node_down)
		c.settle(time.Second)
		want("node down", 0, 3)
		c.node("n1", 8000, 4000, withVolumes)
		c.settle(time.Second)
		want("node back after a short outage", 1, 3)

		c.setNode("n1", berthv1.Node_down)
		c.settle(outageWait + 2*time.Second)
		want("node lost", 0, 3)
		c.node("n1", 8000, 4000, withVolumes)
		c.settle(time.Second)
		want("node back", 1, 4)
	})
}
