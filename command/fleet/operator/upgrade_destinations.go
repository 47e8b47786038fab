package operator

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// destinationsLevel is the feature level from which agents report their destinations, and no longer write to them.
	destinationsLevel = 5
	// probeTimeout limits the request to one node, and maxProbes the concurrent requests.
	probeTimeout, maxProbes = 10 * time.Second, 16
)

// checkDestinations fails a report if the upgrade would leave a node's VM backups without a place. The servers
// cannot check that: the agents that have yet to be upgraded do not report their destinations.
func checkDestinations(ctx context.Context, c *client.Client, report *berthv1.UpgradeReport) {
	ref := storagekind.DefaultTargetRef()
	if _, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: ref.GetKind(), Name: ref.GetName()}); !problem.Is(err, problem.NotFound) {
		return
	}
	nodes, _ := cli.Collect(func(token string) ([]*berthv1.Node, string, error) { // the report has the reason for an error
		r, err := c.Nodes.ListNodes(ctx, &berthv1.ListNodesRequest{PageToken: token})
		return r.GetNodes(), r.GetNextPageToken(), err
	})
	names := make([]string, len(nodes))
	var probes errgroup.Group
	probes.SetLimit(maxProbes)
	for i, n := range nodes {
		probes.Go(func() error {
			if n.GetStatus() == berthv1.Node_ready && !n.IsMachine() && n.AgentFeatureLevel() < destinationsLevel && hasDestination(ctx, c, n) {
				names[i] = n.GetName()
			}
			return nil
		})
	}
	_ = probes.Wait() // they return no errors
	if names = slices.DeleteFunc(names, func(name string) bool { return name == "" }); len(names) > 0 {
		report.Ready, report.Findings = false, append(report.Findings, storagekind.DestinationsFinding(names))
	}
}

// hasDestination reports whether a node has a destination that may hold backups. It reports false if the caller may
// not list them.
func hasDestination(ctx context.Context, c *client.Client, n *berthv1.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	r, err := c.Backups.ListBackups(ctx, &berthv1.BackupRef{Node: n.GetId()})
	return len(r.GetBackups()) > 0 || problem.Is(err, problem.Timeout) || problem.Is(err, problem.Unsupported) && problem.From(err).Field == "machine" // a URL
}
