package vm

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// topics are the tables that a VMInfo derives from.
var topics = []state.Topic{
	{Table: state.TableResources}, {Table: state.TableJobs}, {Table: state.TableAllocs}, {Table: state.TableEvaluations}, {Table: state.TableVolumes},
}

// position is a VM's place in a list.
type position struct{ namespace, job, key string }

func (p position) String() string { return p.namespace + "\n" + p.job + "\n" + p.key }

func (p position) before(q position) bool {
	return cmp.Or(cmp.Compare(p.namespace, q.namespace), cmp.Compare(p.job, q.job), cmp.Compare(p.key, q.key)) < 0
}

func (s *service) ListVMs(ctx context.Context, q *berthv1.ListVMsRequest) (*berthv1.ListVMsResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.VMInfo{})
	if err != nil {
		return nil, err
	}
	var parts [3]string
	copy(parts[:], strings.SplitN(p.From, "\n", len(parts)))
	return rpc.Read(ctx, s.Backend, q, topics, func(view *state.View) (*berthv1.ListVMsResponse, error) {
		x, from := s.reader(view), position{parts[0], parts[1], parts[2]}
		var last position // the Pager asks only for the key of the latest item
		items := func(yield func(*berthv1.VMInfo) bool) {
			for ns := range view.Namespaces() {
				name, start := ns.GetName(), from
				if name < from.namespace || !slices.Contains([]string{name, rpc.AnyNamespace}, rpc.NamespaceOf(q)) || !rpc.PermissionsOf(ctx).Allows(acl.Read, name) {
					continue
				} else if name > from.namespace {
					start = position{namespace: name}
				}
				for at, info := range x.inNamespace(start, p.Prefix) {
					if last = at; !yield(info) {
						return
					}
				}
			}
		}
		page, next, err := p.Page(ctx, items, func(*berthv1.VMInfo) string { return last.String() })
		return &berthv1.ListVMsResponse{Vms: page, NextPageToken: next}, err
	})
}

// inNamespace iterates over the VMs whose names have a prefix, from start to the end of its namespace.
func (x *reader) inNamespace(start position, prefix string) iter.Seq2[position, *berthv1.VMInfo] {
	return func(yield func(position, *berthv1.VMInfo) bool) {
		resources := slices.Collect(x.view.ResourcesFrom(vmkind.VM.Ref(start.namespace, start.job), false))
		// flush yields the resources that precede a job, or all that remain if job is nil.
		flush := func(job *berthv1.Job) bool {
			for ; len(resources) > 0 && (job == nil || resources[0].GetName() <= job.GetName()); resources = resources[1:] {
				at := position{start.namespace, resources[0].GetName(), ""}
				if !at.before(start) && strings.HasPrefix(at.job, prefix) && !yield(at, x.ofResource(resources[0])) {
					return false
				}
			}
			return true
		}
		for job := range x.view.Jobs(start.namespace, start.job) {
			if !declaresVMs(job) || !strings.HasPrefix(job.GetName(), prefix) && !strings.HasPrefix(prefix, job.GetName()) {
				continue
			}
			if !flush(job) {
				return
			}
			for i := range instancesOf(x.view, job) {
				if at := (position{start.namespace, job.GetName(), i.key}); !at.before(start) && strings.HasPrefix(i.name, prefix) && !yield(at, x.ofJob(i)) {
					return
				}
			}
		}
		flush(nil)
	}
}

func (s *service) GetVM(ctx context.Context, q *berthv1.GetVMRequest) (*berthv1.VMInfo, error) {
	return rpc.Read(ctx, s.Backend, q, topics, func(view *state.View) (*berthv1.VMInfo, error) {
		switch r, i, err := find(view, rpc.NamespaceOf(q), q.GetName()); {
		case err != nil:
			return nil, err
		case r != nil:
			return s.reader(view).ofResource(r), nil
		default:
			return s.reader(view).ofJob(i), nil
		}
	})
}

func (s *service) ListVMSizes(context.Context, *berthv1.ListVMSizesRequest) (*berthv1.ListVMSizesResponse, error) {
	sizes := map[string]*berthv1.NamedVMSize{}
	for name, size := range vmkind.BuiltinVMSizes {
		sizes[name] = &berthv1.NamedVMSize{Name: name, Size: size, Builtin: true}
	}
	for r := range s.Store.View().Resources(vmkind.VMSize.Name, "") {
		sizes[r.GetName()] = &berthv1.NamedVMSize{Name: r.GetName(), Size: vmkind.VMSize.Spec(r)}
	}
	return &berthv1.ListVMSizesResponse{Sizes: slices.SortedFunc(maps.Values(sizes), func(a, b *berthv1.NamedVMSize) int {
		x, y := a.GetSize(), b.GetSize()
		return cmp.Or(cmp.Compare(x.GetGpus(), y.GetGpus()), cmp.Compare(x.GetCpus(), y.GetCpus()), cmp.Compare(x.GetMemoryMib(), y.GetMemoryMib()), cmp.Compare(a.GetName(), b.GetName()))
	})}, nil
}
