package clustercheck

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	volumeMiB = 64
	mountPath = "/volume"
	// storageTimeout limits the test of a pool or of a backup target.
	storageTimeout = 5 * time.Minute
)

// poolsOf returns the names of the pools that a node is meant to use.
func poolsOf(n *berthv1.Node) []string {
	names := []string{volumerules.LocalPool}
	for _, p := range n.GetStoragePools() {
		names = append(names, p.GetName())
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (t *run) testPool(ctx context.Context, n *berthv1.Node, name string) *result {
	const remedy = "repair the storage behind the pool, whose state berth volume pools shows"
	reported := func() *berthv1.NodePool { return volumerules.NodePool(t.Store.View().Node(n.GetId()), name) }
	if problem := reported().GetProblem(); problem != "" {
		return failed("%s", problem).then(remedy)
	}
	if volumerules.PoolNamed(t.Store.View(), name).Spec.GetLun() != nil {
		return skipped("the test would take a whole LUN, and then erase it")
	}
	ctx, cancel := withStorageTimeout(ctx)
	defer cancel()
	var seconds float64
	err := t.withVolume(ctx, n, &berthv1.VolumeSpec{Pool: name, SizeMib: volumeMiB, Mode: "0777"}, func(v *berthv1.Volume) (err error) {
		seconds, err = t.probeVolume(ctx, n, v, "write")
		return err
	})
	if problem := reported().GetProblem(); problem != "" { // the agent's diagnosis is more direct than its effect on the test
		return failed("%s", problem).then(remedy)
	} else if err != nil {
		return resultOf(err, remedy)
	}
	return &result{outcome: berthv1.CheckResult_ok, value: seconds, summary: fmt.Sprintf("%.1f ms", 1000*seconds), cause: reported().GetWarning()}
}

func withStorageTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, storageTimeout, failed("the storage has not answered within %s", storageTimeout))
}

// withVolume creates a volume that a node can use, and deletes it after use returns.
func (t *run) withVolume(ctx context.Context, n *berthv1.Node, spec *berthv1.VolumeSpec, use func(*berthv1.Volume) error) error {
	if !volumerules.PoolNamed(t.Store.View(), spec.GetPool()).Local() {
		n = nil
	}
	v, err := t.Volumes.Create(ctx, namespace, t.name("volume"), spec, n, false)
	if err != nil {
		return err
	}
	defer func() { _ = t.deleteVolume(ctx, v) }() // the final cleanup reports what remains
	return use(v)
}

// probeVolume runs the probe write or read on a volume, and returns its value.
func (t *run) probeVolume(ctx context.Context, n *berthv1.Node, v *berthv1.Volume, name string) (float64, error) {
	g, err := probeGroup(n)
	if err != nil {
		return 0, err
	}
	g.Volumes = []*berthv1.VolumeRequest{{Name: "data", Source: v.GetName()}}
	g.Tasks[0].VolumeMounts = []*berthv1.VolumeMount{{Volume: "data", Destination: mountPath}}
	r, err := t.probeOnce(ctx, n, g, name, mountPath, t.id)
	return r.Value, err
}

// testBackups tests each backup target from one host.
func (t *run) testBackups(ctx context.Context, hostsOnly bool) {
	if len(t.hosts) == 0 {
		return
	}
	i := slices.IndexFunc(t.hosts, func(n *berthv1.Node) bool { return t.report.passed(poolRow(volumerules.LocalPool), n.GetName()) })
	for _, target := range slices.Collect(t.Store.View().Resources(storagekind.BackupTarget.Name, "")) {
		switch row := backupRow(target.GetName()); {
		case target.GetDeleteTime() != nil:
		case i < 0:
			t.record(ctx, row, t.hosts[0], skipped("no host has passed the test of the pool %s", volumerules.LocalPool))
		default:
			r := t.testBackup(ctx, t.hosts[i], target.GetName())
			if hostsOnly && r.outcome != berthv1.CheckResult_ok && !t.worksFromPeer(ctx, target.GetName()) {
				r = skipped("the target works from no host that was tried: %s", r.cause)
			}
			t.record(ctx, row, t.hosts[i], r)
		}
	}
}

// worksFromPeer reports whether a backup target works from a host that is not being checked, so that a failure is the
// checked host's. Without that evidence, one broken target would fail the maintenance of every host.
func (t *run) worksFromPeer(ctx context.Context, target string) bool {
	return len(t.peers) > 0 && t.testBackup(ctx, t.peers[0], target).outcome == berthv1.CheckResult_ok
}

func (t *run) testBackup(ctx context.Context, n *berthv1.Node, target string) *result {
	ctx, cancel := withStorageTimeout(ctx)
	defer cancel()
	policy := &berthv1.BackupPolicy{Target: target}
	spec := &berthv1.VolumeSpec{Pool: volumerules.LocalPool, SizeMib: volumeMiB, Mode: "0777", Backup: policy}
	step := "the backup"
	err := t.withVolume(ctx, n, spec, func(v *berthv1.Volume) error {
		if _, err := t.probeVolume(ctx, n, v, "write"); err != nil {
			return err
		}
		backup, err := t.Volumes.Backup(ctx, volumerules.Find(t.Store.View(), namespace, v.GetName()), target)
		if err != nil {
			return err
		}
		step, spec.Restore = "the restore", v.GetName()+"@"+backup.GetId()
		return t.withVolume(ctx, n, spec, func(v *berthv1.Volume) error {
			_, err := t.probeVolume(ctx, n, v, "read")
			return err
		})
	})
	if err != nil {
		r := resultOf(err, "see berth describe backup_target "+target)
		r.cause = step + " did not complete: " + r.cause
		return r
	}
	return passed("ok")
}
