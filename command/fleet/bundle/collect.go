package bundle

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of a bundle.
const (
	maxItems    = 20_000 // per list
	maxJobs     = 1000
	maxNodes    = 20 // with logs, unless Options.Nodes names them
	concurrency = 8
)

// Options selects what is collected.
type Options struct {
	// Nodes are the names or IDs of the nodes whose logs are included.
	Nodes []string
	// Timeout bounds each request.
	Timeout time.Duration
}

type collector struct {
	*Bundle
	Options
	ctx   context.Context // of Collect, which a collector does not outlive
	api   *client.Client
	group errgroup.Group
}

// Collect reads a bundle. It fails only if no server answers, the caller may not read the cluster,
// or a named node does not exist.
func Collect(ctx context.Context, api *client.Client, o Options) (*Bundle, error) {
	c := &collector{Bundle: newBundle(), Options: o, ctx: ctx, api: api}
	c.group.SetLimit(concurrency)
	health, err := call(c, api.Status.GetHealth, &berthv1.GetHealthRequest{})
	if err != nil {
		return nil, err
	}
	members, err := call(c, api.Status.GetMembers, &berthv1.GetMembersRequest{})
	if err != nil {
		return nil, err
	}
	var nodes []*berthv1.Node
	for _, name := range o.Nodes {
		n, err := call(c, api.Nodes.GetNode, &berthv1.GetNodeRequest{NodeId: name, Stale: true})
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	c.Stale = !health.GetHealthy()
	c.add("cluster/health.json", true, health)
	c.add("cluster/members.json", true, members)
	c.cluster()
	_ = c.group.Wait() // errors are recorded in the bundle
	c.jobs()
	c.daemons(members.GetMembers(), nodes)
	_ = c.group.Wait()
	c.sanitize()
	return c.Bundle, context.Cause(ctx)
}

type method[Q, R proto.Message] func(context.Context, Q, ...grpc.CallOption) (R, error)

func call[Q, R proto.Message](c *collector, m method[Q, R], q Q) (R, error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.Timeout)
	defer cancel()
	return m(ctx, q)
}

func (c *collector) add(file string, single bool, items ...proto.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.messages[file], c.single[file] = append(c.messages[file], items...), single
}

func (c *collector) miss(file string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Errors = append(c.Errors, file+": "+problem.From(err).Reason)
}

// start collects a file in the background.
func (c *collector) start(file string, collect func() error) {
	c.group.Go(func() error {
		if err := collect(); err != nil {
			c.miss(file, err)
		}
		return nil
	})
}

func get[Q, R proto.Message](c *collector, file string, m method[Q, R], q Q) {
	c.start(file, func() error {
		resp, err := call(c, m, q)
		if err == nil {
			c.add(file, true, resp)
		}
		return err
	})
}

// list stores the first field of each page of a response.
func list[Q, R proto.Message](c *collector, file string, m method[Q, R], q Q) {
	c.start(file, func() error {
		for n := 0; ; {
			resp, err := call(c, m, q)
			if err != nil {
				return err
			}
			items := resp.ProtoReflect().Get(resp.ProtoReflect().Descriptor().Fields().Get(0)).List()
			page := make([]proto.Message, items.Len())
			for i := range page {
				page[i] = items.Get(i).Message().Interface()
			}
			c.add(file, false, page...)
			paged, ok := any(resp).(interface{ GetNextPageToken() string })
			if n += len(page); !ok || paged.GetNextPageToken() == "" {
				return nil
			} else if n >= maxItems {
				return problem.New(problem.Exhausted, "", "only the first %d items are included", n)
			}
			q.ProtoReflect().Set(q.ProtoReflect().Descriptor().Fields().ByName("page_token"), protoreflect.ValueOfString(paged.GetNextPageToken()))
		}
	})
}

func (c *collector) cluster() {
	api := c.api
	get(c, "cluster/version.json", api.Status.GetVersion, &berthv1.GetVersionRequest{})
	get(c, "cluster/raft.json", api.Operator.GetRaft, &berthv1.GetRaftRequest{Stale: c.Stale})
	get(c, "cluster/scheduler.json", api.Operator.GetSchedulerConfig, &berthv1.GetSchedulerConfigRequest{Stale: true})
	get(c, "cluster/upgrade-check.json", api.Operator.CheckUpgrade, &berthv1.CheckUpgradeRequest{Stale: c.Stale})
	list(c, "nodes.json", api.Nodes.ListNodes, &berthv1.ListNodesRequest{Stale: true})
	list(c, "incidents.json", api.Incidents.ListIncidents, &berthv1.ListIncidentsRequest{Stale: true})
	list(c, "machines.json", api.Machines.ListMachines, &berthv1.ListMachinesRequest{Stale: true})
	list(c, "namespaces.json", api.Namespaces.ListNamespaces, &berthv1.ListNamespacesRequest{Stale: true})
	list(c, "reservations.json", api.Reservations.ListReservations, &berthv1.ListReservationsRequest{Stale: true})
	list(c, "jobs.json", api.Jobs.ListJobs, &berthv1.ListJobsRequest{Namespace: "*", Owned: true, Stale: true})
	list(c, "allocations.json", api.Allocs.ListAllocs, &berthv1.ListAllocsRequest{Namespace: "*", Stale: true})
	list(c, "evaluations.json", api.Evaluations.ListEvaluations, &berthv1.ListEvaluationsRequest{Namespace: "*", Stale: true})
	list(c, "deployments.json", api.Deployments.ListDeployments, &berthv1.ListDeploymentsRequest{Namespace: "*", Stale: true})
	list(c, "volumes.json", api.Volumes.ListVolumes, &berthv1.ListVolumesRequest{Namespace: "*", Stale: true})
	for _, kind := range resource.Kinds() {
		name := kind.About().Name
		list(c, "resources/"+name+".json", api.Resources.ListResources, &berthv1.ListResourcesRequest{Kind: name, Namespace: "*", Stale: true})
	}
}

// jobs adds the specs of the listed jobs, the unhealthy ones first.
func (c *collector) jobs() {
	var jobs []*berthv1.JobSummary
	for _, m := range c.messages["jobs.json"] {
		jobs = append(jobs, m.(*berthv1.JobSummary))
	}
	rank := map[string]int{berthv1.JobHealthy: 1, berthv1.JobComplete: 2, berthv1.JobHealthStopped: 2}
	slices.SortStableFunc(jobs, func(a, b *berthv1.JobSummary) int {
		return cmp.Compare(rank[a.GetHealth().GetState()], rank[b.GetHealth().GetState()])
	})
	if len(jobs) > maxJobs {
		c.miss("jobs", problem.New(problem.Exhausted, "", "only the specs of %d jobs are included", maxJobs))
	}
	for _, j := range jobs[:min(len(jobs), maxJobs)] {
		get(c, fmt.Sprintf("jobs/%s/%s.json", fileName(j.GetNamespace()), fileName(j.GetName())), c.api.Jobs.GetJob,
			&berthv1.GetJobRequest{Namespace: j.GetNamespace(), Job: j.GetName(), Stale: true})
	}
}

// fileName makes a name one element of a path.
func fileName(name string) string { return strings.ReplaceAll(url.PathEscape(name), "..", "%2E.") }

func (c *collector) daemons(members []*berthv1.Member, nodes []*berthv1.Node) {
	for _, m := range members {
		if m.GetState() != "left" {
			c.daemon("servers/"+fileName(m.GetName()), &berthv1.GetDiagnosticsRequest{Server: m.GetId(), Details: true})
		}
	}
	if len(nodes) == 0 {
		nodes = c.suspects()
	}
	for _, n := range nodes {
		dir := "agents/" + fileName(n.GetName())
		if n.GetStatus() == berthv1.Node_down || n.GetStatus() == berthv1.Node_disconnected {
			c.miss(dir, problem.New(problem.Unavailable, "", "the node is %s", n.GetStatus()))
		} else {
			c.daemon(dir, &berthv1.GetDiagnosticsRequest{Node: n.GetId(), Details: true})
		}
	}
}

// suspects returns the nodes whose logs are most likely to matter.
func (c *collector) suspects() (nodes []*berthv1.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.messages["nodes.json"] {
		if n := m.(*berthv1.Node); !n.IsMachine() {
			nodes = append(nodes, n)
		}
	}
	rank := func(n *berthv1.Node) int {
		if n.GetStatus() == berthv1.Node_ready && (len(n.GetConditions()) > 0 || n.GetHold() != nil || n.GetDrain() != nil) {
			return 0
		} else if n.GetStatus() == berthv1.Node_ready {
			return 1
		}
		return 2 // its agent is unlikely to answer
	}
	slices.SortStableFunc(nodes, func(a, b *berthv1.Node) int { return cmp.Compare(rank(a), rank(b)) })
	return nodes[:min(len(nodes), maxNodes)]
}

func (c *collector) daemon(dir string, q *berthv1.GetDiagnosticsRequest) {
	c.start(dir, func() error {
		d, err := call(c, c.api.Operator.GetDiagnostics, q)
		if err != nil {
			return err
		}
		texts := map[string]string{"log.txt": d.GetLog(), "goroutines.txt": d.GetGoroutines(), "metrics.txt": d.GetMetrics()}
		d.Log, d.Goroutines, d.Metrics = "", "", ""
		c.add(dir+"/process.json", true, d)
		c.mu.Lock()
		defer c.mu.Unlock()
		for name, text := range texts {
			if text != "" {
				c.texts[dir+"/"+name] = text
			}
		}
		return nil
	})
}
