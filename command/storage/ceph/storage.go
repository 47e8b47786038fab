// Package ceph implements `berth storage`, which builds and inspects the Ceph cluster on the hosts' disks.
package ceph

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	pollInterval = 500 * time.Millisecond
	// diskTimeout limits the calls that read or write disks.
	diskTimeout = 10 * time.Minute
)

// app adds this package's commands to the state of an invocation.
type app struct{ *cli.App }

// Commands returns `berth storage`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("storage", "Manage replicated storage on the hosts' own disks",
		"Berth builds and runs a Ceph cluster on the hosts' empty disks. With three hosts, its volumes survive the loss of a host. "+
			"`berth volume pools` lists all storage pools, including those that others run.",
		a.enableCommand(), a.statusCommand(), a.disksCommand(), a.removeCommand())
}

// getCeph returns the ceph resource, or nil if there is none.
func getCeph(ctx context.Context, c *client.Client) (*berthv1.Resource, error) {
	r, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: storagekind.Ceph.Name, Name: storagekind.Ceph.FixedName})
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	return r, err
}

func errNotEnabled() error {
	return problem.New(problem.NotFound, "", "storage on the hosts' disks is not enabled").WithRemedy("run berth storage enable")
}

// setCeph replaces the spec of stored, which may be nil.
func setCeph(ctx context.Context, c *client.Client, stored *berthv1.Resource, spec *berthv1.Ceph, dryRun bool) error {
	_, err := c.Resources.SetResource(ctx, &berthv1.SetResourceRequest{
		Kind: storagekind.Ceph.Name, Name: storagekind.Ceph.FixedName, Spec: resource.Encode(spec), Check: true, CheckRevision: stored.GetSpecRevision(), DryRun: dryRun,
	})
	return err
}

func listDisks(ctx context.Context, c *client.Client, nodes []string) ([]*berthv1.HostDisks, error) {
	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()
	r, err := c.HostDisks.ListHostDisks(ctx, &berthv1.ListHostDisksRequest{Nodes: nodes})
	return r.GetHosts(), err
}

// await polls a resource until pending returns "", and prints each new step.
func (a *app) await(ctx context.Context, c *client.Client, ref *berthv1.ResourceRef, wait time.Duration, pending func(*berthv1.Resource) string) (*berthv1.Resource, error) {
	shown := ""
	for deadline := time.Now().Add(wait); ; {
		r, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: ref.GetKind(), Name: ref.GetName()})
		step := "waiting for the leader"
		if err != nil && !problem.Is(err, problem.Unavailable) {
			return nil, err
		} else if err == nil && r.GetStatus().GetObservedGeneration() == r.GetGeneration() {
			step = pending(r)
		} else if shown != "" {
			step = shown
		}
		switch {
		case step == "":
			return r, nil
		case time.Now().After(deadline):
			return nil, problem.New(problem.Timeout, "", "not done after %v: %s", wait, step).WithRemedy("Berth keeps trying; follow it with berth storage status")
		case step != shown:
			a.Printf("  %s\n", ui.OneLine(step))
			shown = step
		}
		if delay.Sleep(ctx, pollInterval) != nil {
			return nil, &cli.ExitStatus{Code: cli.ExitInterrupted}
		}
	}
}
