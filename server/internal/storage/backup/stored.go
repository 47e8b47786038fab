package backup

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

func (s backupService) ListStoredBackups(ctx context.Context, q *berthv1.ListStoredBackupsRequest) (*berthv1.ListStoredBackupsResponse, error) {
	p := rpc.PermissionsOf(ctx)
	query := volumes.StoredQuery{
		Target: q.GetTarget(), Admin: p.ManagesAllData(),
		MayRead: func(namespace string) bool { return p.Holds(acl.Read|acl.Backup, namespace) },
	}
	if namespace := rpc.NamespaceOf(q); namespace != rpc.AnyNamespace {
		if _, err := rpc.FindNamespace(s.a.Store.View(), namespace); err != nil && !query.Admin { // a deleted one may have left backups
			return nil, err
		}
		query.Namespace = namespace
	}
	if query.Admin && query.Namespace == "" {
		query.Cluster = s.a.cluster.Stored
	}
	return s.a.volumes.Stored(ctx, query)
}

func (s backupService) AdoptBackups(ctx context.Context, q *berthv1.AdoptBackupsRequest) (*berthv1.ListStoredBackupsResponse, error) {
	namespace := rpc.NamespaceOf(q)
	if _, err := rpc.FindNamespace(s.a.Store.View(), namespace); err != nil {
		return nil, err
	}
	adopted, err := s.a.volumes.AdoptBackups(ctx, namespace, q.GetTarget(), q.GetOwner())
	return &berthv1.ListStoredBackupsResponse{Backups: adopted}, err
}

// DeleteBackups runs on the leader, which starts no backup to the repository meanwhile.
func (s backupService) DeleteBackups(ctx context.Context, q *berthv1.DeleteBackupsRequest) (*berthv1.ListStoredBackupsResponse, error) {
	namespace := rpc.NamespaceOf(q)
	if _, err := rpc.FindNamespace(s.a.Store.View(), namespace); err != nil {
		return nil, err
	}
	deleted, remaining, err := s.a.volumes.DeleteBackups(ctx, namespace, q.GetTarget(), q.GetSourceId(), q.GetIds())
	if err == nil && deleted[0].GetKind() == "vm" {
		s.a.latest.noteDeletion(deleted[len(deleted)-1], remaining)
	}
	return &berthv1.ListStoredBackupsResponse{Backups: deleted}, err
}

// noteDeletion records that a VM's backup is gone, and that those in remaining are not.
func (l *latestBackups) noteDeletion(deleted *berthv1.StoredBackup, remaining []*berthv1.StoredBackup) {
	l.mu.Lock()
	defer l.mu.Unlock()
	vm := deleted.GetNamespace() + "/" + deleted.GetName()
	if b, known := l.byVM[vm]; known && !b.newest.After(deleted.GetCreateTime().AsTime()) {
		if b.newest = (time.Time{}); len(remaining) > 0 {
			b.newest = remaining[len(remaining)-1].GetCreateTime().AsTime()
		}
		l.byVM[vm] = b
	}
}

func (s backupService) VerifyBackupTarget(ctx context.Context, q *berthv1.VerifyBackupTargetRequest) (*berthv1.BackupTargetStatus, error) {
	return s.a.volumes.VerifyTarget(ctx, q.GetTarget())
}

// noteOutcome keeps a target's status current after an order for a VM, and returns the order's error. Any
// server may run such an order, but only the leader writes the status, which it does when it lists backups.
func (s backupService) noteOutcome(ctx context.Context, access *berthv1.BackupAccess, namespace string, err error) error {
	target := access.GetScope().GetTarget()
	if target == "" || !volumes.StatusOutdated(s.a.Store.View(), target, namespace, err) {
		return err
	}
	conn, listErr := grpc.NewClient("passthrough:///self", grpc.WithContextDialer(s.a.Core.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if listErr == nil {
		defer conn.Close()
		_, listErr = berthv1.NewBackupServiceClient(conn).ListStoredBackups(s.a.Core.AsCaller(ctx), &berthv1.ListStoredBackupsRequest{Target: target, Namespace: namespace})
	}
	if listErr != nil { // the leader surveys the target every hour
		s.a.Log.Debug("cannot update the status of a backup target", slog.String("target", target), slog.Any("error", listErr))
	}
	return err
}
