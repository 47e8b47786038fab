package health

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// NotificationCommands returns `berth notification`.
func NotificationCommands(a *cli.App) *cobra.Command {
	test := a.Remote("test NAME", "Send a test message to a notification's destination", "Prints the error if the delivery fails.", func(ctx context.Context, c *client.Client, args []string) error {
		if _, err := c.Health.TestNotification(ctx, &berthv1.TestNotificationRequest{Name: args[0]}); err != nil {
			return err
		}
		a.Printf("The destination of notification %s has accepted a test message.\n", args[0])
		return nil
	})
	return a.Group("notification", "Test the notifications that send problems and job events",
		"Create a notification with berth apply, and list them with berth get notification.", test)
}

// SilenceCommand returns `berth silence`.
func SilenceCommand(a *cli.App) *cobra.Command {
	var length time.Duration
	var cluster bool
	spec := &berthv1.Silence{}
	cmd := a.Remote("silence NAME PATTERN...", "Keep notifications from sending some problems for a while",
		"Creates or replaces the silence resource NAME. A pattern matches the IDs of problems, which are KIND/NAMESPACE/NAME/CHECK, and * stands for any text. "+
			"berth health -json shows the IDs. Declare recurring maintenance windows with berth apply.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if length <= 0 {
				return problem.New(problem.Invalid, "-for", "the duration must be positive")
			}
			if spec.Match, spec.Until = args[1:], time.Now().Add(length).UTC().Format(time.RFC3339); cluster {
				spec.Scope = healthkind.ScopeCluster
			}
			resp, err := c.Resources.SetResource(ctx, &berthv1.SetResourceRequest{Kind: healthkind.Silence.Name, Name: args[0], Spec: resource.Encode(spec)})
			if err != nil {
				return err
			}
			namespace := resp.GetResource().GetNamespace()
			affected := "the notifications of namespace " + namespace + ", except those with the scope cluster,"
			if cluster {
				affected = "the notifications with the scope cluster"
			}
			a.Printf("Silenced %s until %s.\nEnd it early with: berth delete -n %s silence %s\n", affected, spec.GetUntil(), namespace, args[0])
			return nil
		})
	cmd.Flags().DurationVar(&length, "for", time.Hour, "`duration` of the silence")
	cmd.Flags().BoolVar(&cluster, "cluster", false, "silence the notifications with the scope cluster, instead of those of the namespace")
	cmd.Flags().StringVar(&spec.Comment, "comment", "", "the reason, as free `text`")
	return cmd
}
