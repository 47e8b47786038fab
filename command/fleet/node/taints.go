package node

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// formatTaint formats t as key=value:effect.
func formatTaint(t *berthv1.Taint) string {
	text := t.GetKey()
	if t.GetValue() != "" {
		text += "=" + t.GetValue()
	}
	return text + ":" + t.GetEffect().String()
}

func (a *app) nodeTaint() *cobra.Command {
	var add, remove []string
	cmd := cli.Query(a.App, "taint NODE", "Add or remove node taints",
		"A taint is key=value:effect. With keep_off (the default), only jobs that tolerate the taint are placed on the node. With avoid, other jobs are placed there only if they fit nowhere else. "+
			"Running allocations are not affected. These taints survive agent restarts, and add to those in the agent's configuration (agent.taints).", func(ctx context.Context, c *client.Client, args []string) (*berthv1.Node, error) {
			taints, err := config.ParseTaints(add)
			if err != nil {
				return nil, err
			}
			return c.Nodes.SetNodeTaints(ctx, &berthv1.SetNodeTaintsRequest{NodeId: args[0], Add: taints, Remove: remove})
		}, func(n *berthv1.Node) {
			if len(n.GetTaints())+len(n.GetOperatorTaints()) == 0 {
				a.Printf("%s has no taints.\n", cli.NodeLabel(n.GetName(), n.GetId()))
			}
			a.printTaints(n)
		})
	cmd.Flags().StringArrayVar(&add, "add", nil, "`taint` to add, key=value:effect; repeatable")
	cmd.Flags().StringArrayVar(&remove, "remove", nil, "`taint` to remove, key or key=value; repeatable")
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}

func (a *app) printTaints(n *berthv1.Node) {
	for _, t := range n.GetTaints() {
		source := "the agent's configuration"
		if strings.HasPrefix(t.GetKey(), berthv1.TaintConditionPrefix) || t.GetKey() == berthv1.TaintDiskPressure {
			source = "a condition"
		}
		a.Printf("taint %s  (from %s)\n", formatTaint(t), source)
	}
	for _, t := range n.GetOperatorTaints() {
		a.Printf("taint %s\n", formatTaint(t))
	}
}
