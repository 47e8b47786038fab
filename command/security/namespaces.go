package security

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// NamespaceCommands returns `berth namespace`.
func NamespaceCommands(a *cli.App) *cobra.Command {
	return a.Group("namespace", "Manage namespaces and their quotas", "",
		namespaceList(a), namespaceStatus(a), namespaceApply(a), namespaceDelete(a), namespaceAllowGroup(a))
}

func allNamespaces(ctx context.Context, c *client.Client) ([]*berthv1.Namespace, error) {
	return client.All(ctx, c.Namespaces.ListNamespaces, &berthv1.ListNamespacesRequest{}, (*berthv1.ListNamespacesResponse).GetNamespaces)
}

// NamespaceTable lists namespaces.
var NamespaceTable = cli.Table[*berthv1.Namespace]{
	Columns: []ui.Column{{Title: "NAMESPACE"}, {Title: "DESCRIPTION", Shrink: 11}},
	Row: func(n *berthv1.Namespace) []any {
		return []any{n.GetName(), n.GetDescription()}
	},
}

func namespaceList(a *cli.App) *cobra.Command {
	return cli.List(a, "list", "List namespaces", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Namespace, error) {
		return allNamespaces(ctx, c)
	}, NamespaceTable.Printer(a))
}

func namespaceApply(a *cli.App) *cobra.Command {
	var f namespaceFlags
	var cmd *cobra.Command
	cmd = a.Remote("apply NAME", "Create or update a namespace", "Only the settings that you specify are changed. To remove a metadata key, use -meta key=.\n"+quotaHelp, func(ctx context.Context, c *client.Client, args []string) error {
		n, err := c.Namespaces.GetNamespace(ctx, &berthv1.GetNamespaceRequest{Name: args[0]})
		if problem.Is(err, problem.NotFound) {
			n, err = &berthv1.Namespace{Name: args[0]}, nil
		}
		if err != nil {
			return err
		}
		if cmd.Flags().Changed("description") {
			n.Description = f.description
		}
		if cmd.Flags().Changed("weight") {
			n.Weight = f.weight
		}
		if cmd.Flags().Changed("borrow") || f.noQuota && len(f.quota) == 0 {
			n.Borrow = f.borrow
		}
		if err := f.apply(n); err != nil {
			return err
		}
		if f.borrow {
			a.Warn(borrowWarnings(ctx, c))
		}
		n, err = c.Namespaces.SetNamespace(ctx, &berthv1.SetNamespaceRequest{Namespace: n})
		if err != nil {
			return err
		}
		return a.Report(n, "Applied namespace %s.", n.GetName())
	})
	cmd.Flags().StringVar(&f.description, "description", "", "`text` that describes the namespace")
	cmd.Flags().StringArrayVar(&f.meta, "meta", nil, "metadata as `key=value`; repeatable")
	cmd.Flags().StringSliceVar(&f.quota, "quota", nil, "limit as `resource=amount`, such as cpu=64 or gpu=16; comma-separated or repeated")
	cmd.Flags().StringSliceVar(&f.drivers, "allow-drivers", nil, "restrict jobs to these `drivers`; comma-separated or repeated")
	cmd.Flags().BoolVar(&f.anyDriver, "allow-any-driver", false, "allow all drivers")
	cmd.Flags().BoolVar(&f.noQuota, "no-quota", false, "remove all amounts of the quota")
	cmd.Flags().Uint32Var(&f.weight, "weight", 1, "fair-share weight, a `number` up to 10000")
	cmd.Flags().BoolVar(&f.borrow, "borrow", false, "allow the namespace to use the idle quota of other namespaces until they reclaim it; -borrow=false disables this")
	cmd.ValidArgsFunction = a.CompleteNamespaces
	return a.WithOutput(cmd)
}

// namespaceFlags are the flags of `namespace apply`.
type namespaceFlags struct {
	description          string
	meta, quota, drivers []string
	noQuota, anyDriver   bool
	borrow               bool
	weight               uint32
}

// apply applies the flags to n, except for those whose zero value is a valid setting.
func (f *namespaceFlags) apply(n *berthv1.Namespace) error {
	for _, pair := range f.meta {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return problem.New(problem.Invalid, "-meta", "expected key=value, got %q", pair)
		}
		if n.Meta == nil {
			n.Meta = map[string]string{}
		}
		n.Meta[key] = value
		if value == "" {
			delete(n.Meta, key)
		}
	}
	if f.anyDriver {
		n.AllowedDrivers = nil
	}
	if len(f.drivers) > 0 {
		n.AllowedDrivers = f.drivers
	}
	if f.noQuota {
		n.Quota = nil
	}
	for _, limit := range f.quota {
		if n.Quota == nil {
			n.Quota = &berthv1.Quota{}
		}
		if err := SetQuota(n.Quota, limit); err != nil {
			return err
		}
	}
	return nil
}
