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

// createsRepository reports whether an order is one of CreateRepository, which any server may send.
func createsRepository(order *berthv1.VolumeOrder) bool {
	return order.GetAction() == berthv1.VolumeOrder_backup && order.GetAccess().GetPool() == nil
}

func errTargetTimeout() error {
	return problem.New(problem.Unavailable, "target", "the backup target did not respond within %v", repositoryTimeout).WithRemedy("check that the node can reach it")
}

// CreateRepository has a node create a namespace's repository if it does not exist, and records it in the
// target's status. Call it before each backup. It does nothing if access is nil.
func (m *Manager) CreateRepository(ctx context.Context, nodeID, namespace string, access *berthv1.BackupAccess) error {
	if access == nil {
		return nil
	}
	target := access.GetScope().GetTarget()
	known := hasRepository(targetStatus(m.cfg.Store.View(), target), namespace)
	if known && !strings.HasPrefix(access.GetTarget().GetLocation(), "s3:") {
		return nil
	}
	err := m.createRepository(ctx, nodeID, namespace, access)
	if err == nil && !known {
		_, _ = m.surveyTarget(ctx, target, nodeID, nil) // the controller repeats it
	}
	return err
}

// createRepository lets one node at a time create a repository. Older agents, and all on an S3 store without
// conditional writes, can otherwise leave one in which no backup can be read.
func (m *Manager) createRepository(ctx context.Context, nodeID, namespace string, access *berthv1.BackupAccess) error {
	confirmed, unlock, err := m.lock(ctx, strings.TrimSuffix(access.GetTarget().GetLocation(), "/")+"/"+namespace)
	if err != nil {
		return err
	}
	defer unlock()
	if time.Since(*confirmed) < repositoryTrust && strings.HasPrefix(access.GetTarget().GetLocation(), "s3:") {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, repositoryTimeout, errTargetTimeout())
	defer cancel()
	if _, err = m.send(ctx, nodeID, targetOrder(berthv1.VolumeOrder_backup, access, namespace)); err == nil {
		*confirmed = time.Now()
	}
	return err
}
