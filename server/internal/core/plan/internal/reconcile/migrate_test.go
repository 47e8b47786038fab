package reconcile

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An agent below feature level 3 would leave a detached disk behind.
func TestOldAgentDoesNotMigrateDetachedDisks(t *testing.T) {
	for name, c := range map[string]struct {
		level   uint32
		created uint64 // version 1 has revision 10, version 2 has revision 20
		sticky  bool
		refused bool
	}{
		"detached while it ran":    {2, 15, false, true},
		"upgraded agent":           {3, 15, false, false},
		"recycled before it ran":   {2, 25, false, false},
		"still on the sticky disk": {2, 25, true, true},
	} {
		jobs := map[uint64]*berthv1.Job{}
		for version, disks := range map[uint64][]any{1: {map[string]any{"name": "data"}}, 2: nil} {
			config, err := structpb.NewStruct(map[string]any{"image": "debian", "disks": disks})
			if err != nil {
				t.Fatal(err)
			}
			g := &berthv1.Group{Name: "g", Tasks: []*berthv1.Task{{Name: "vm", Driver: "qemu", Config: config}}}
			if c.sticky {
				g.Stateful = &berthv1.Stateful{StickyDisk: true}
			}
			jobs[version] = &berthv1.Job{Type: berthv1.Job_service, Version: version, SpecRevision: 10 * version, Groups: []*berthv1.Group{g}}
		}
		node := &berthv1.Node{Name: "n", Status: berthv1.Node_ready, FeatureLevel: c.level,
			Drivers: []*berthv1.DriverInfo{{Name: "qemu", Capabilities: []string{capabilityMigrate}}}}
		a := &berthv1.Alloc{Group: "g", JobVersion: 2, CreateRevision: c.created, Desired: berthv1.Alloc_run, Status: berthv1.Alloc_running}
		err := MigrationObstacle(jobs[2], func(v uint64) *berthv1.Job { return jobs[v] }, jobs[2].Groups[0], a, node)
		if (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), `detached disk "data"`) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
