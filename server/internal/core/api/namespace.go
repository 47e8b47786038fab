package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/ownership"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
	"github.com/berthd/berth/server/internal/security/spiffe"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// namespaceService manages namespaces.
type namespaceService struct {
	berthv1.UnimplementedNamespaceServiceServer
	a *API
}

func (s namespaceService) ListNamespaces(ctx context.Context, q *berthv1.ListNamespacesRequest) (*berthv1.ListNamespacesResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Namespace{})
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableNamespaces}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.ListNamespacesResponse, error) {
		items := skipBefore(view.Namespaces(), p.Start(), (*berthv1.Namespace).GetName)
		items = rpc.WithPrefix(items, p.Prefix, (*berthv1.Namespace).GetName, true)
		page, next, err := p.Page(ctx, items, (*berthv1.Namespace).GetName)
		return &berthv1.ListNamespacesResponse{Namespaces: page, NextPageToken: next}, err
	})
}

func (s namespaceService) GetNamespace(ctx context.Context, q *berthv1.GetNamespaceRequest) (*berthv1.Namespace, error) {
	topics := []state.Topic{{Table: state.TableNamespaces, Key: q.GetName()}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Namespace, error) {
		return rpc.FindNamespace(view, q.GetName())
	})
}

// GetNamespaceUsage sums the current grants by scanning the namespace's allocations.
func (s namespaceService) GetNamespaceUsage(ctx context.Context, q *berthv1.GetNamespaceUsageRequest) (*berthv1.NamespaceUsage, error) {
	view := s.a.store.View()
	ns, err := rpc.FindNamespace(view, q.GetName())
	if err != nil {
		return nil, err
	}
	var used scheduler.Use
	for job := range view.Jobs(ns.GetName(), "") {
		if ctx.Err() != nil {
			return nil, problem.From(context.Cause(ctx))
		}
		for a := range view.AllocRowsByJob(ns.GetName(), job.GetName()) {
			if a.HoldsGrant() && view.Node(a.NodeID()).ChargesQuota(view.FeatureLevel()) {
				used.Add(scheduler.UseOf(a.Assignment()))
			}
		}
	}
	total := used.Quota()
	total.DiskMib += volumerules.RetainedMiB(view, ns.GetName())
	total.StorageMib = volumerules.NamespaceMiB(view, ns.GetName())
	backup, _ := projectpolicy.Of(view, ns.GetName()).Backup()
	return &berthv1.NamespaceUsage{Namespace: ns.GetName(), Quota: ns.EffectiveQuota(), Used: total, Backup: backup}, nil
}

func (s namespaceService) SetNamespace(ctx context.Context, q *berthv1.SetNamespaceRequest) (*berthv1.Namespace, error) {
	name := q.GetNamespace().GetName()
	if err := cmp.Or(checkNamespaceName("namespace.name", name), spiffe.CheckNameReuse(s.a.store.View(), name, time.Now())); err != nil {
		return nil, err
	}
	if weight := q.GetNamespace().GetWeight(); weight > maxNamespaceWeight {
		return nil, problem.New(problem.Invalid, "namespace.weight", "weight %d exceeds the maximum of %d", weight, maxNamespaceWeight)
	}
	if q.GetNamespace().GetBorrow() && q.GetNamespace().GetQuota() == nil {
		return nil, problem.New(problem.Invalid, "namespace.borrow", "namespace %q has no quota, so it is unlimited and cannot borrow", name).
			WithRemedy("set a quota, or turn borrowing off")
	}
	ns := proto.CloneOf(q.GetNamespace())
	ns.Id, ns.CreateRevision, ns.ModifyRevision, ns.DefaultQuota = "", 0, 0, nil
	if ns.GetQuota() != nil {
		ns.Quota.SharePercent = 0
	}
	ns.Members, ns.Template, ns.Scratch, ns.ImexChannel = nil, "", false, nil // the FSM keeps the stored ones
	var err error
	switch {
	case q.GetCreateOnly() && s.a.store.View().Namespace(name) != nil:
		err = problem.New(problem.Exists, "namespace.name", "namespace %q already exists", name).WithRemedy("choose another name")
	case q.GetDryRun():
		return ns, nil
	case q.GetCreateOnly(): // this entry fails if the namespace exists by then
		err = s.a.changeProject(ctx, &berthv1.ProjectChanged{Namespace: name, Settings: ns})
	default:
		_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_NamespaceSet{NamespaceSet: ns} })
	}
	if err != nil {
		return nil, err
	}
	return rpc.FindNamespace(s.a.store.View(), name)
}

func (s namespaceService) DeleteNamespace(ctx context.Context, q *berthv1.DeleteNamespaceRequest) (*berthv1.DeleteNamespaceResponse, error) {
	if q.GetName() == defaultNamespace {
		return nil, problem.New(problem.Invalid, "name", "the namespace %q cannot be deleted", defaultNamespace)
	}
	view, deleted := s.a.store.View(), &berthv1.NamespaceDeleted{Name: q.GetName()}
	if _, err := rpc.FindNamespace(view, q.GetName()); err != nil {
		return nil, err
	}
	if err := s.a.dismantleProject(ctx, view.Namespace(q.GetName())); err != nil {
		return nil, err
	}
	deleted.OidcGroups = s.a.mappedGroups().Naming(view, q.GetName())
	if _, err := s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_NamespaceDeleted{NamespaceDeleted: deleted} }); err != nil {
		return nil, err
	}
	admin := rpc.PermissionsOf(ctx).Missing(acl.Admin) == 0
	return &berthv1.DeleteNamespaceResponse{Remnants: ownership.Remnants(view, q.GetName(), s.a.mappedGroups(), lineage.Retained(view), admin)}, nil
}
