package cli

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// completeTimeout bounds how long a shell waits for completions.
const completeTimeout = 2 * time.Second

// CompleteCount is the maximum number of completions.
const CompleteCount = 200

// completer returns the names that start with prefix.
type completer func(ctx context.Context, c *client.Client, prefix string) ([]string, error)

// Complete returns a function that completes the first argument with the names from list.
func (a *App) Complete(list completer) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		c, err := a.API()
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		ctx, cancel := context.WithTimeout(context.Background(), completeTimeout)
		defer cancel()
		names, err := list(ctx, c, typed)
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// CompleteJobs completes job names.
func (a *App) CompleteJobs(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
		r, err := c.Jobs.ListJobs(ctx, &berthv1.ListJobsRequest{Prefix: prefix, Owned: prefix != "", PageSize: CompleteCount, Stale: true})
		var names []string
		for _, j := range r.GetJobs() {
			names = append(names, j.GetName()+"\t"+j.GetType().String()+", "+JobStatusText(j.GetStatus(), j.GetStopped(), j.GetFailed()))
		}
		return names, err
	})(cmd, args, typed)
}

// CompleteAllocs completes allocation IDs.
func (a *App) CompleteAllocs(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
		r, err := c.Allocs.ListAllocs(ctx, &berthv1.ListAllocsRequest{Prefix: prefix, PageSize: CompleteCount, Stale: true})
		var names []string
		for _, alloc := range r.GetAllocs() {
			names = append(names, alloc.GetId()+"\t"+alloc.GetJob()+"."+alloc.GetGroup()+" on "+alloc.GetNodeName()+", "+AllocStatusText(alloc))
		}
		return names, err
	})(cmd, args, typed)
}

// CompleteNodes completes node names.
func (a *App) CompleteNodes(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	return a.Complete(func(ctx context.Context, c *client.Client, _ string) ([]string, error) {
		// The API's prefix matches only IDs, but nodes are also completed by name.
		r, err := c.Nodes.ListNodes(ctx, &berthv1.ListNodesRequest{PageSize: CompleteCount, Stale: true})
		var names []string
		for _, n := range r.GetNodes() {
			names = append(names, NodeLabel(n.GetName(), n.GetId())+"\t"+n.GetStatus().String())
		}
		return names, err
	})(cmd, args, typed)
}

// CompleteNamespaces completes namespace names.
func (a *App) CompleteNamespaces(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
		r, err := c.Namespaces.ListNamespaces(ctx, &berthv1.ListNamespacesRequest{Prefix: prefix, PageSize: CompleteCount, Stale: true})
		var names []string
		for _, n := range r.GetNamespaces() {
			names = append(names, n.GetName()+"\t"+n.GetDescription())
		}
		return names, err
	})(cmd, args, typed)
}

// CompleteEvaluations completes evaluation IDs.
func (a *App) CompleteEvaluations(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
		r, err := c.Evaluations.ListEvaluations(ctx, &berthv1.ListEvaluationsRequest{Prefix: prefix, PageSize: CompleteCount, Stale: true})
		var names []string
		for _, e := range r.GetEvaluations() {
			names = append(names, e.GetId()+"\t"+e.GetJob()+", "+e.GetStatus().String())
		}
		return names, err
	})(cmd, args, typed)
}

// CompletePeers completes the names of Raft peers.
func (a *App) CompletePeers(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	return a.Complete(func(ctx context.Context, c *client.Client, _ string) ([]string, error) {
		r, err := c.Operator.GetRaft(ctx, &berthv1.GetRaftRequest{Stale: true})
		var names []string
		for _, p := range r.GetPeers() {
			names = append(names, cmp.Or(p.GetName(), p.GetId())+"\t"+p.GetAddress())
		}
		return names, err
	})(cmd, args, typed)
}

// CompletionCommand returns `berth completion`.
func (a *App) CompletionCommand() *cobra.Command {
	cmd := a.Leaf("completion SHELL", "Print a shell completion script",
		"SHELL is bash, zsh or fish. The names of jobs, allocations, nodes and other objects are fetched from the servers.\n"+
			"  bash: source <(berth completion bash)\n  zsh:  berth completion zsh > \"${fpath[1]}/_berth\"\n  fish: berth completion fish > ~/.config/fish/completions/berth.fish", nil)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch root := cmd.Root(); args[0] {
		case "bash":
			return root.GenBashCompletionV2(a.Out, true)
		case "zsh":
			return root.GenZshCompletion(a.Out)
		case "fish":
			return root.GenFishCompletion(a.Out, true)
		}
		return UsageError(cmd, "unsupported shell %q; use bash, zsh or fish", args[0])
	}
	cmd.ValidArgs = []string{"bash", "zsh", "fish"}
	cmd.ValidArgsFunction = nil
	return cmd
}

// CompleteAnyFile completes file names.
func CompleteAnyFile(_ *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}
