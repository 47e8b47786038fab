package packs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RunAction runs an action of the latest revision. It takes no lock, so any server can call it.
func (m *Manager) RunAction(ctx context.Context, namespace string, q *berthv1.RunPackActionRequest, send func(*berthv1.PackProgress)) error {
	s, err := m.open(namespace, q.GetName(), send)
	if err != nil {
		return err
	}
	defer s.api.Close()
	if err := s.load(ctx); err != nil {
		return err
	}
	switch s.record.GetState() {
	case stateUninstalled:
		return s.errUninstalled()
	case stateStopped:
		return problem.New(problem.Conflict, "name", "%q is stopped", s.name).WithRemedy("run %s %s", problem.Command("berth pack start"), s.name)
	}
	s.forViewers = true // the capability to run a command or a job is checked when it starts
	r, err := s.rendered(ctx)
	if err != nil {
		return err
	}
	a := r.Action(q.GetAction())
	switch {
	case a == nil:
		return problem.New(problem.NotFound, "action", "the pack %s has no action %.80q", s.record.GetPack(), q.GetAction()).
			WithRemedy("%s %s lists the actions", problem.Command("berth pack run"), s.name)
	case a.GetConfirm() != "" && !q.GetConfirmed():
		return problem.New(problem.Invalid, "confirmed", "the action must be confirmed: %s", a.GetConfirm())
	}
	err = s.runAction(ctx, r.Job(a.GetJob()), a, q)
	m.count(ctx, "action", err)
	return err
}

func (s *session) runAction(ctx context.Context, job *berthv1.Job, a *berthv1.PackAction, q *berthv1.RunPackActionRequest) error {
	parameters, err := parametersOf(a, q.GetParameters())
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, a.GetTimeout().AsDuration())
	defer cancel()
	switch {
	case len(a.GetCommand()) > 0:
		err = s.runCommand(limited, job, a, parameters, q.Member, "")
	case q.Member != nil:
		err = problem.New(problem.Invalid, "member", "the action %s runs as a job, not in a member", a.GetName())
	default:
		err = s.launch(limited, job, a, parameters)
	}
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return problem.New(problem.Timeout, "", "the action %s did not finish within %s", a.GetName(), a.GetTimeout().AsDuration())
	}
	return err
}

// parametersOf validates the supplied parameters and adds the defaults.
func parametersOf(a *berthv1.PackAction, supplied map[string]string) (map[string]string, error) {
	all := map[string]string{}
	for _, p := range a.GetParameters() {
		value, ok := supplied[p.GetName()]
		switch field := "parameters." + p.GetName(); {
		case !ok && p.Default == nil:
			return nil, problem.New(problem.Invalid, field, "the parameter is required").WithRemedy("add %s=VALUE", p.GetName())
		case !ok:
			value = p.GetDefault()
		case !pack.Matches(p.GetPattern(), value) || strings.ContainsRune(value, 0):
			return nil, problem.New(problem.Invalid, field, "%.80q does not match %s", value, cmp.Or(p.GetPattern(), `[^\x00]*`))
		}
		all[p.GetName()] = value
	}
	for _, name := range slices.Sorted(maps.Keys(supplied)) {
		if _, ok := all[name]; !ok {
			return nil, problem.New(problem.Invalid, "parameters", "the action %s has no parameter %.80q", a.GetName(), name).
				WithRemedy("its parameters are: %s", cmp.Or(strings.Join(slices.Sorted(maps.Keys(all)), ", "), "none"))
		}
	}
	return all, nil
}

func (s *session) allocs(ctx context.Context, namespace, job string) (all []*berthv1.Alloc, _ error) {
	for a, err := range client.Pages(func(token string) ([]*berthv1.Alloc, string, error) {
		r, err := s.api.Allocs.ListAllocs(ctx, &berthv1.ListAllocsRequest{Namespace: namespace, Job: job, PageToken: token})
		return r.GetAllocs(), r.GetNextPageToken(), err
	}) {
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	slices.SortStableFunc(all, func(a, b *berthv1.Alloc) int {
		return cmp.Or(cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetIndex(), b.GetIndex()), cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()))
	})
	return all, nil
}

// taskOf returns the task of a member in which an action's command runs.
func taskOf(job *berthv1.Job, a *berthv1.PackAction, member *berthv1.Alloc) string {
	return cmp.Or(a.GetTask(), pack.MainTask(job.GroupNamed(member.GetGroup())))
}

func memberName(a *berthv1.Alloc) string { return fmt.Sprintf("%s[%d]", a.GetGroup(), a.GetIndex()) }

// selectMembers returns the allocations in which a command runs.
func (s *session) selectMembers(ctx context.Context, job *berthv1.Job, a *berthv1.PackAction, index *uint32) ([]*berthv1.Alloc, error) {
	namespace, wanted := cmp.Or(job.GetNamespace(), s.namespace), "is running"
	members, err := s.allocs(ctx, namespace, job.GetName())
	if err != nil {
		return nil, err
	}
	members = slices.DeleteFunc(members, func(m *berthv1.Alloc) bool {
		g := job.GroupNamed(m.GetGroup())
		return g == nil || !pack.Selects(a, g) || !m.Wanted() || m.GetStatus() != berthv1.Alloc_running || index != nil && m.GetIndex() != *index
	})
	if index != nil {
		wanted = fmt.Sprintf("with index %d is running", *index)
	} else if a.GetService() != "" {
		service, err := s.api.Services.GetService(ctx, &berthv1.GetServiceRequest{Namespace: namespace, Service: a.GetService(), Ready: true})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return nil, err
		}
		wanted, members = "is ready in the service "+a.GetService(), slices.DeleteFunc(members, func(m *berthv1.Alloc) bool {
			return !slices.ContainsFunc(service.GetInstances(), func(i *berthv1.ServiceInstance) bool { return i.GetAllocId() == m.GetId() })
		})
	}
	switch {
	case len(members) == 0:
		return nil, problem.New(problem.Conflict, "", "the action %s cannot run, because no member %s", a.GetName(), wanted).
			WithRemedy("see %s %s", problem.Command("berth pack status"), s.name)
	case a.GetAll():
		return members, nil
	}
	return members[:1], nil
}

// writerFunc is an io.Writer that cannot fail.
type writerFunc func([]byte)

func (f writerFunc) Write(data []byte) (int, error) {
	f(data)
	return len(data), nil
}

// output returns the writer for one of a member's streams.
func (s *session) output(member, stream string) writerFunc {
	return func(data []byte) {
		p := &berthv1.PackProgress{Step: "output", Object: member, Stdout: data}
		if stream == "stderr" {
			p.Stdout, p.Stderr = nil, data
		}
		s.send(p)
	}
}

func (s *session) runCommand(ctx context.Context, job *berthv1.Job, a *berthv1.PackAction, parameters map[string]string, index *uint32, input string) error {
	members, err := s.selectMembers(ctx, job, a, index)
	if err != nil {
		return err
	}
	env := map[string]string{}
	for name, value := range parameters {
		env["PARAM_"+strings.ToUpper(name)] = value
	}
	for _, m := range members {
		name := memberName(m)
		s.report("run", name, "running "+a.GetName())
		exit, err := s.api.Exec(ctx, client.Exec{
			Start:  &berthv1.ExecStart{AllocId: m.GetId(), Task: taskOf(job, a, m), Command: a.GetCommand(), Env: env},
			Stdin:  strings.NewReader(input),
			Stdout: s.output(name, "stdout"), Stderr: s.output(name, "stderr"),
		})
		switch {
		case err != nil:
			return err
		case exit.GetSignal() != 0:
			return problem.New(problem.Conflict, "", "the action %s was killed by signal %d in %s", a.GetName(), exit.GetSignal(), name)
		case exit.GetCode() != 0:
			return problem.New(problem.Conflict, "", "the action %s failed in %s with exit code %d", a.GetName(), name, exit.GetCode())
		}
	}
	return nil
}
