package backup

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/state"
)

// ownerLevel is the feature level from which agents tell the owners of backups apart.
const ownerLevel = 4

// withScope tells the agent whose VM backups an order concerns. node is nil if the order goes to the
// node of its allocation.
func (s backupService) withScope(ctx context.Context, order *berthv1.StreamOrder, node *berthv1.Node) error {
	ref := cmp.Or(order.GetListBackups(), order.GetVerifyBackup(), order.GetStageBackup(), order.GetCapture().GetBackup())
	create, restore := order.GetBackup(), order.GetRestore()
	if ref == nil && create == nil && restore == nil {
		return nil
	}
	scope := &berthv1.VMBackupScope{Namespaces: map[string]*berthv1.BackupScope{}, AllOwners: rpc.PermissionsOf(ctx).Allows(acl.Storage, rpc.AnyNamespace)}
	if id := cmp.Or(ref.GetAllocId(), create.GetRequest().GetAllocId(), restore.GetAllocId()); id != "" {
		task := cmp.Or(ref.GetTask(), create.GetRequest().GetTask(), restore.GetTask())
		alloc, job, allocNode, err := s.a.LocateTask(ctx, id, &task)
		if err != nil {
			return err
		}
		scope.Machine, scope.JobRevision, node = backupVMName(alloc, task), job.GetCreateRevision(), cmp.Or(node, allocNode)
	}
	view := s.a.Store.View()
	name, _, _ := strings.Cut(cmp.Or(ref.GetMachine(), create.GetMachine(), restore.GetMachine()), "/")
	if node != nil && node.AgentFeatureLevel() < ownerLevel && view.NamespaceID(name) != "" {
		return problem.New(problem.Conflict, "", "the agent on %s is too old to tell the backups of namespace %q from those of earlier namespaces", node.GetName(), name).
			WithRemedy("upgrade the agent")
	}
	for ns := range view.Namespaces() {
		if name == "" || name == ns.GetName() {
			scope.Namespaces[ns.GetName()] = backupOwnership(view, ns)
		}
	}
	order.BackupScope = scope
	return nil
}

// backupOwnership describes the backups that belong to a namespace.
func backupOwnership(view *state.View, ns *berthv1.Namespace) *berthv1.BackupScope {
	scope := &berthv1.BackupScope{Owner: view.ClusterID() + "/" + ns.GetId()}
	if ns.GetId() == "" { // it may be older than the records of owners
		scope.UnrecordedSince = &timestamppb.Timestamp{}
	}
	return scope
}
