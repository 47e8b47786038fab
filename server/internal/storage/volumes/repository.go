package volumes

import (
	"context"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// repositoryTimeout limits how long one node can delay the backups of the others.
	repositoryTimeout = 2 * time.Minute
	// repositoryTrust is how long a repository is assumed to exist after a node has confirmed it.
	repositoryTrust = 5 * time.Minute
)

// repository is what a server knows about a namespace's restic repository on S3.
type repository struct {
	lock      chan struct{} // a mutex whose wait can be cancelled
	confirmed time.Time
}

// createsRepository reports whether an order is one of CreateRepository, which any server may send.
func createsRepository(order *berthv1.VolumeOrder) bool {
	return order.GetAction() == berthv1.VolumeOrder_backup && order.GetAccess().GetPool() == nil
}

// CreateRepository has a node create a namespace's repository on S3 if it does not exist. Call it before
// each backup: if two nodes create a repository concurrently, no backup in it can be read. Nodes create
// a repository in a directory atomically, so for those, and for a nil target, it does nothing.
func (m *Manager) CreateRepository(ctx context.Context, nodeID, namespace string, target *berthv1.BackupTarget, credentials map[string]string) error {
	if !strings.HasPrefix(target.GetLocation(), "s3:") {
		return nil
	}
	stored, _ := m.repositories.LoadOrStore(strings.TrimSuffix(target.GetLocation(), "/")+"/"+namespace, &repository{lock: make(chan struct{}, 1)})
	r, _ := stored.(*repository)
	select {
	case r.lock <- struct{}{}:
		defer func() { <-r.lock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if time.Since(r.confirmed) < repositoryTrust {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, repositoryTimeout,
		problem.New(problem.Unavailable, "target", "the backup target did not respond within %v", repositoryTimeout).WithRemedy("check that the node can reach it"))
	defer cancel()
	_, err := m.send(ctx, nodeID, &berthv1.VolumeOrder{
		Action: berthv1.VolumeOrder_backup, Access: &berthv1.VolumeAccess{Volume: &berthv1.Volume{Namespace: namespace}},
		BackupTarget: target, BackupCredentials: credentials,
	})
	if err == nil {
		r.confirmed = time.Now()
	}
	return err
}
