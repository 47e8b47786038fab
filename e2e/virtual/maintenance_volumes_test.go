package virtual

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestMaintenanceWithVolumesThatCannotFollow has VMs whose volumes have follow, but stay because of
// another volume or a constraint. A volume with a snapshot follows, and keeps the snapshot.
func TestMaintenanceWithVolumesThatCannotFollow(t *testing.T) {
	bin, err := filepath.Abs("testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	synctest.Test(t, func(t *testing.T) {
		s := newVolumeModel(t, 0)
		m := &maintained{cluster: s.cluster, reboots: map[string]int{}}
		defer m.close()
		for _, a := range m.agents {
			configure := a.configure
			a.crash()
			a.configure = func(cfg *agent.Config) {
				configure(cfg)
				cfg.Repair.RebootCommand = []string{"/bin/sh", "-c", `echo >> "$0"`, filepath.Join(a.dir, "reboots")}
			}
			a.start()
		}
		s.setUp(t.TempDir())
		owner := s.tenants[0]
		create := func(name string, follow bool) *volume {
			v, err := s.create(owner, name, &berthv1.VolumeSpec{SizeMib: 1, Follow: follow}, content{sizeMiB: 1})
			s.must(nil, err)
			return v
		}
		snapshotted, mixed, constrained := create("snapshotted", true), create("mixed", true), create("constrained", true)
		s.run(mixed, create("fixed", false))
		homes := map[*volume]string{}
		for _, v := range []*volume{mixed, constrained} {
			homes[v] = s.start(v).host.name
		}
		first := s.start(snapshotted)
		s.snapshot(snapshotted, "kept")
		job := s.jobOf(constrained)
		pinned := service(job.GetName(), 1)
		pinned.Namespace, pinned.Groups = job.GetNamespace(), job.GetGroups()
		pinned.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Value: homes[constrained]}}
		s.must(registerJob(s.as(owner), s.conn(), &berthv1.RegisterJobRequest{Job: pinned}))
		time.Sleep(time.Minute)

		m.spec = &berthv1.Maintenance{Reboot: true, DrainTimeout: durationpb.New(2 * time.Minute), StableFor: durationpb.New(time.Second)}
		m.set()
		followed := false // a later drain may bring the volume back
		m.until("the maintenance ends", func() bool {
			followed = followed || s.view().Node(s.record(snapshotted).GetNodeId()).GetName() != first.host.name
			return m.status().GetState() != "" && m.status().GetState() != "running"
		})
		if status := m.status(); status.GetState() != "complete" || len(m.reboots) != len(m.agents) {
			t.Fatalf("reboots %v, with the status %v", m.reboots, status)
		}
		for v, home := range homes {
			if got := s.disk(v).host.name; got != home {
				t.Errorf("volume %s has moved from %s to %s", v.name, home, got)
			}
		}
		if !followed {
			t.Error("the volume with a snapshot has not moved")
		}
		s.disk(snapshotted)
		s.revert(snapshotted, "kept")
	})
}
