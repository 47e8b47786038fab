package access

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PolicyCommands returns `berth policy`.
func PolicyCommands(core *cli.App) *cobra.Command {
	a := &app{App: core}
	return a.Group("policy", "Manage access policies", "A policy grants capabilities in namespaces and in the cluster. To list all capabilities, run `berth policy status admin`.",
		a.policyApply(), a.policyList(), a.policyStatus(), a.policyDelete())
}

func (a *app) policyApply() *cobra.Command {
	var policy berthv1.Policy
	var rules []string
	cmd := a.Remote("apply NAME", "Create or replace a policy",
		"The change applies to existing tokens.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			policy.Name = args[0]
			for _, rule := range rules {
				namespace, capabilities, _ := strings.Cut(rule, "=")
				if capabilities == "" {
					return problem.New(problem.Invalid, "-allow", "invalid rule %q", rule).WithRemedy("use NAMESPACE=CAPABILITY,CAPABILITY")
				}
				policy.Namespaces = append(policy.Namespaces, &berthv1.NamespaceRule{Name: namespace, Capabilities: commaList(capabilities)})
			}
			if _, err = c.Auth.SetPolicy(ctx, &berthv1.SetPolicyRequest{Policy: &policy}); err == nil {
				a.Printf("Applied policy %s.\n", args[0])
			}
			return err
		})
	cmd.Flags().StringArrayVar(&rules, "allow", nil, "`NAMESPACE=CAPABILITIES` to grant; the namespace may end in *; repeatable")
	cmd.Flags().StringSliceVar(&policy.Cluster, "cluster", nil, "cluster-wide `capabilities`, separated by commas")
	cmd.Flags().StringVar(&policy.Description, "description", "", "`text` that describes the policy")
	return cmd
}

// PolicyTable lists roles and policies.
var PolicyTable = cli.Table[*berthv1.Policy]{
	Columns: []ui.Column{{Title: "NAME"}, {Title: "TYPE"}, {Title: "DESCRIPTION", Shrink: 12}},
	Row: func(p *berthv1.Policy) []any {
		kind := "custom"
		if p.GetBuiltin() {
			kind = "built-in"
		}
		return []any{p.GetName(), kind, ui.OneLine(p.GetDescription())}
	},
}

func (a *app) policyList() *cobra.Command {
	return cli.List(a.App, "list", "List built-in roles and custom policies", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Policy, error) {
		r, err := c.Auth.ListPolicies(ctx, &berthv1.ListPoliciesRequest{})
		return r.GetPolicies(), err
	}, PolicyTable.Printer(a.App))
}

func (a *app) policyStatus() *cobra.Command {
	return cli.Query(a.App, "status NAME", "Show the capabilities of a role or policy", "", func(ctx context.Context, c *client.Client, args []string) (*berthv1.Policy, error) {
		return c.Auth.GetPolicy(ctx, &berthv1.GetPolicyRequest{Name: args[0]})
	}, func(policy *berthv1.Policy) {
		a.printCapabilities(policy)
	})
}

func (a *app) printCapabilities(p *berthv1.Policy) {
	a.Printf("Cluster: %s\n", cmp.Or(strings.Join(p.GetCluster(), ", "), "none"))
	for _, rule := range p.GetNamespaces() {
		a.Printf("Namespace %s: %s\n", rule.GetName(), strings.Join(rule.GetCapabilities(), ", "))
	}
}

func (a *app) policyDelete() *cobra.Command {
	return cli.Delete(a.App, "delete NAME", "Delete a policy that no active token uses", "", "policy", func(ctx context.Context, c *client.Client, name string) error {
		_, err := c.Auth.DeletePolicy(ctx, &berthv1.DeletePolicyRequest{Name: name})
		return err
	})
}

func commaList(s string) []string { return strings.Fields(strings.ReplaceAll(s, ",", " ")) }
