package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// maxTargetNodes limits the nodes that are asked in turn to reach a backup target.
const maxTargetNodes = 5

var errNoNode = problem.New(problem.Conflict, "target", "no node is ready to reach the backup target").WithRemedy("see berth node list")

// BackupScope returns which backups belong to a namespace. One that does not exist owns none. target
// may be empty.
func BackupScope(view *state.View, namespace, target string) *berthv1.BackupScope {
	scope := &berthv1.BackupScope{Target: target}
	for _, r := range targetStatus(view, target).GetRepositories() {
		scope.KnownNamespaces = append(scope.KnownNamespaces, r.GetNamespace())
	}
	ns := view.Namespace(namespace)
	if ns == nil {
		return scope
	}
	// The revision distinguishes the namespaces that have no ID.
	scope.Owner = view.ClusterID() + "/" + cmp.Or(ns.GetId(), fmt.Sprint("r", ns.GetCreateRevision()))
	if ns.GetId() == "" {
		scope.UnrecordedSince = oldestRecord(view, namespace)
	}
	for v := range view.Volumes(namespace) {
		if id := v.GetState().GetId(); id != "" {
			scope.VolumeIds = append(scope.VolumeIds, id)
		}
	}
	return scope
}

// oldestRecord estimates when the cluster was created, which the state does not record. The cluster's
// backups at a target are newer, because the target is one of the records.
func oldestRecord(view *state.View, namespace string) (oldest *timestamppb.Timestamp) {
	add := func(t *timestamppb.Timestamp) {
		if t != nil && (oldest == nil || t.AsTime().Before(oldest.AsTime())) {
			oldest = t
		}
	}
	for _, kind := range resource.Kinds() {
		if kind.About().Scope == resource.Cluster {
			for r := range view.Resources(kind.About().Name, "") {
				add(r.GetCreateTime())
			}
		}
	}
	for _, key := range view.Keyring().GetKeys() {
		add(key.GetCreateTime())
	}
	for v := range view.Volumes(namespace) {
		add(v.GetCreateTime())
	}
	for job := range view.Jobs(namespace, "") {
		add(job.GetSubmitTime())
	}
	return oldest
}

// shortOwner abbreviates both IDs of an owner.
func shortOwner(owner string) string {
	parts := strings.Split(owner, "/")
	if len(parts) != 2 {
		return owner
	}
	return fmt.Sprintf("%.8s/%.8s", parts[0], parts[1])
}

// BackupAccess returns what a node needs to use a namespace's backups at a target that it may use.
func (m *Manager) BackupAccess(view *state.View, namespace, name string) (*berthv1.BackupAccess, error) {
	target, credentials, err := m.Target(view, namespace, name)
	return &berthv1.BackupAccess{Target: target, Credentials: credentials, Scope: BackupScope(view, namespace, name)}, err
}

// adminAccess is like BackupAccess for any namespace, or none.
func (m *Manager) adminAccess(view *state.View, namespace, name string) (*berthv1.BackupAccess, error) {
	target := storagekind.BackupTarget.Spec(targetResource(view, name))
	if target == nil {
		return nil, errNoTarget(name)
	}
	credentials, err := m.credentials(view, target.GetCredentials(), "backup target "+name)
	return &berthv1.BackupAccess{Target: target, Credentials: credentials, Scope: BackupScope(view, namespace, name)}, err
}

func targetResource(view *state.View, name string) *berthv1.Resource {
	return view.Resource(storagekind.BackupTarget.Ref("", name))
}

func errNoTarget(name string) error {
	return problem.New(problem.NotFound, "target", "backup target %.80q does not exist", name).WithRemedy("declare a backup_target resource with berth apply")
}

// targetOrder returns an order that needs a backup target but no pool.
func targetOrder(action berthv1.VolumeOrder_Action, access *berthv1.BackupAccess, namespace string) *berthv1.VolumeOrder {
	return withAccess(&berthv1.VolumeOrder{Action: action, Access: &berthv1.VolumeAccess{Volume: &berthv1.Volume{Namespace: namespace}}}, access)
}

func withAccess(order *berthv1.VolumeOrder, access *berthv1.BackupAccess) *berthv1.VolumeOrder {
	order.BackupTarget, order.BackupCredentials, order.BackupScope = access.GetTarget(), access.GetCredentials(), access.GetScope()
	return order
}

// targetNodes returns the ready nodes that are most likely to reach a target: the preferred one, and
// then those of its volumes.
func targetNodes(view *state.View, target, preferred string) []*berthv1.Node {
	rank := map[string]int{}
	for v := range view.Volumes("") {
		if target != "" && lastTarget(view, v) == target {
			rank[v.GetNodeId()] = -1
		}
	}
	rank[preferred] = -2
	var nodes []*berthv1.Node
	for n := range view.Nodes("") {
		if (volumerules.Pool{Name: volumerules.LocalPool}).Serves(n) || n.GetId() == preferred {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *berthv1.Node) int { return cmp.Compare(rank[a.GetId()], rank[b.GetId()]) })
	return nodes[:min(len(nodes), maxTargetNodes)]
}

// sendToTarget sends a targetOrder to one node after another, until one has the target's directory and
// restic. preferred may be empty.
func (m *Manager) sendToTarget(ctx context.Context, preferred string, order *berthv1.VolumeOrder) (*berthv1.VolumeResult, error) {
	var first error
	for _, n := range targetNodes(m.cfg.Store.View(), order.GetBackupScope().GetTarget(), preferred) {
		result, err := m.send(ctx, n.GetId(), order)
		if err == nil || problem.From(err).Field != "location" && !problem.Is(err, problem.Unsupported) {
			return result, err
		}
		if first == nil {
			located := *problem.From(err)
			located.Reason = "node " + n.GetName() + ": " + located.Reason
			first = &located
		}
	}
	if first == nil {
		first = errNoNode
	}
	return nil, refused(first)
}
