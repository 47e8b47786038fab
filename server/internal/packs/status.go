package packs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Catalogue describes the built-in packs.
func Catalogue() (all []*berthv1.PackInfo, _ error) {
	for _, name := range pack.Catalogue() {
		p, err := pack.Builtin(name)
		if err != nil {
			return nil, err
		}
		r, err := p.Describe(pack.Input{})
		if err != nil {
			return nil, fmt.Errorf("reading the pack %s: %w", name, err)
		}
		all = append(all, r.Info)
	}
	return all, nil
}

// List returns the installations in a namespace, which may be "*". Only the leader calls it.
func (m *Manager) List(ctx context.Context, namespace string, uninstalled bool) (all []*berthv1.PackSummary, _ error) {
	s, err := m.open(namespace, "", nil)
	if err != nil {
		return nil, err
	}
	defer s.api.Close()
	for r, err := range client.Pages(func(token string) ([]*berthv1.Resource, string, error) {
		page, err := s.api.Resources.ListResources(ctx, &berthv1.ListResourcesRequest{Kind: packkind.Pack.Name, PageToken: token})
		return page.GetResources(), page.GetNextPageToken(), err
	}) {
		if err != nil {
			return nil, err
		}
		one := s.sibling(key{r.GetNamespace(), r.GetName()})
		if one.record = packkind.Pack.Spec(r); one.record.GetState() == stateUninstalled && !uninstalled {
			continue
		}
		objects, err := one.objects(ctx, false)
		if err != nil {
			return nil, err
		}
		all = append(all, one.summary(objects))
	}
	return all, nil
}

// Status describes an installation. Only the leader calls it.
func (m *Manager) Status(ctx context.Context, namespace, name string) (*berthv1.PackStatus, error) {
	s, err := m.open(namespace, name, nil)
	if err != nil {
		return nil, err
	}
	defer s.api.Close()
	if err := s.load(ctx); err != nil {
		return nil, err
	}
	objects, err := s.objects(ctx, true)
	if err != nil {
		return nil, err
	}
	status := &berthv1.PackStatus{Summary: s.summary(objects), History: s.record.GetHistory(), Objects: objects, Values: map[string]string{}}
	if last := latest(s.record); last.GetResult() == "" && status.GetSummary().GetState() != stateChanging {
		last.Result = stateInterrupted
	}
	s.forViewers = true
	r, err := s.rendered(ctx)
	if problem.Is(err, problem.Invalid) { // a newer Berth may refuse the stored files
		if status.Summary.Reason = "the installed files are invalid"; !s.hidden { // the cause may quote a value
			status.Summary.Reason += ": " + problem.From(err).Reason
		}
		return status, nil
	} else if err != nil {
		return nil, err
	}
	status.Info = r.Info
	for name, value := range r.Explicit {
		status.Values[name] = pack.Text(value)
	}
	if s.hidden {
		hideValues(status)
	}
	return status, nil
}

func (s *session) summary(objects []*berthv1.PackObject) *berthv1.PackSummary {
	last := latest(s.record)
	started, _ := time.Parse(time.RFC3339, last.GetTime()) // writeRevision has formatted it
	summary := &berthv1.PackSummary{
		Namespace: s.namespace, Name: s.name, Pack: s.record.GetPack(), Version: last.GetVersion(), Revision: last.GetNumber(),
		State: s.stateOf(s.key, s.record), Operation: s.record.GetOperation(), Reason: s.record.GetReason(), UpdateTime: timestamppb.New(started),
		Updates: s.updates(s.cfg.Store.View(), s.key, s.record),
	}
	if summary.GetState() != stateStopped && summary.GetState() != stateUninstalled {
		summary.Health = berthv1.JobHealthy
		if slices.ContainsFunc(objects, func(o *berthv1.PackObject) bool { return !o.GetReady() && o.GetKind() != "service" }) {
			summary.Health = berthv1.JobDegraded
		}
	}
	return summary
}

// objects returns the members and, with details, the services and volumes of the jobs.
func (s *session) objects(ctx context.Context, details bool) (all []*berthv1.PackObject, _ error) {
	var derived []*berthv1.PackObject
	volumes := map[string][]string{} // by source
	for _, source := range s.record.GetVolumeSources() {
		found, err := s.instanceVolumes(ctx, source)
		if err != nil {
			return nil, err
		}
		for _, o := range found {
			derived, volumes[source] = append(derived, describe(o)), append(volumes[source], "volume/"+o.Name)
		}
	}
	for _, member := range s.record.GetMembers() {
		o, err := s.member(ctx, member)
		switch job, isJob := o.Stored.(*berthv1.Job); {
		case problem.Is(err, problem.NotFound):
			if o.Status = "missing"; slices.Contains(s.record.GetTransient(), member) {
				o.Status, o.Ready = "garbage-collected", true
			}
		case problem.Is(err, problem.Denied):
			o.Status, o.Ready = "hidden", true
		case err != nil:
			return nil, err
		case isJob && s.scaledToZero(ctx, job):
			o.Status, o.Reason, o.Ready = berthv1.JobDegraded, "scaled to 0 outside the pack; an upgrade restores the count", false
		case isJob && details:
			services, err := s.services(ctx, job)
			if derived = append(derived, services...); err != nil {
				return nil, err
			}
		}
		object := describe(o)
		object.Uses = uses(o, volumes)
		all = append(all, object)
	}
	return append(all, derived...), nil
}

// scaledToZero reports whether a deployed job has a count of 0 where the pack declares instances.
func (s *session) scaledToZero(ctx context.Context, job *berthv1.Job) bool {
	return s.record.GetState() == stateDeployed && slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		if g.GetCount() > 0 || g.Autoscaled() {
			return false
		}
		r, err := s.rendered(ctx)
		return err == nil && r.Job(job.GetName()) != nil && jobspec.Canonicalize(r.Job(job.GetName())).GroupNamed(g.GetName()).GetCount() > 0
	})
}

func describe(o *apply.Object) *berthv1.PackObject {
	object := &berthv1.PackObject{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name, Status: o.Status, Detail: cmp.Or(o.Reason, o.Summary), Ready: o.Ready}
	switch stored := o.Stored.(type) {
	case *berthv1.Job:
		if !stored.IsParent() {
			object.Detail = cmp.Or(object.GetDetail(), o.Columns[1]+" ready")
		} else if stored.GetSchedule() != nil && o.Status == berthv1.JobDegraded { // such as a failing backup
			object.Ready = false
		}
	case *berthv1.Volume:
		if stored.GetNodeName() != "" {
			object.Detail = cmp.Or(object.GetDetail(), "on "+stored.GetNodeName())
		}
	}
	return object
}

// uses returns the objects that an object leads to. volumes holds those of each source.
func uses(o *apply.Object, volumes map[string][]string) (keys []string) {
	switch spec := o.Spec.(type) {
	case *berthv1.LoadBalancer:
		for _, name := range traffickind.RoutedServices(spec) {
			keys = append(keys, "service/"+name)
		}
	case *berthv1.Job:
		for _, g := range spec.GetGroups() {
			for _, v := range g.GetVolumes() {
				if name := v.Grant(o.Namespace).GetName(); v.GetPerInstance() != nil {
					keys = append(keys, volumes[o.Namespace+"/"+name]...)
				} else if v.GetType() != berthv1.VolumeHost {
					keys = append(keys, "volume/"+name)
				}
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func (s *session) services(ctx context.Context, job *berthv1.Job) (all []*berthv1.PackObject, _ error) {
	for _, g := range job.GetGroups() {
		for _, service := range g.GetServices() {
			if job.IsParent() || slices.ContainsFunc(all, func(o *berthv1.PackObject) bool { return o.GetName() == service.GetName() }) {
				continue
			}
			r, err := s.api.Services.GetService(ctx, &berthv1.GetServiceRequest{Namespace: job.GetNamespace(), Service: service.GetName(), Ready: true})
			if err != nil && !problem.Is(err, problem.NotFound) {
				return nil, err
			}
			o := &berthv1.PackObject{Kind: "service", Namespace: job.GetNamespace(), Name: service.GetName(), Status: "empty", Uses: []string{"job/" + job.GetName()}}
			if n := len(r.GetInstances()); n > 0 {
				first := r.GetInstances()[0]
				if o.Status, o.Ready, o.Detail = "ready", true, fmt.Sprintf("%d instances", n); n == 1 {
					o.Detail = fmt.Sprintf("%s[%d] on %s", first.GetGroup(), first.GetIndex(), first.GetNodeName())
				}
			}
			all = append(all, o)
		}
	}
	return all, nil
}
