package command

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Version is the version of this build. Releases set it with -ldflags "-X
// github.com/berthd/berth/command.Version=1.2.3".
var Version = "0.0.0-dev"

func versionCommand(a *cli.App) *cobra.Command {
	var server bool
	cmd := a.Leaf("version", "Show the version of this program or of a server", "",
		func(ctx context.Context, _ []string) error {
			v := a.BuildVersion()
			if server {
				c, err := a.API()
				if err != nil {
					return err
				}
				if v, err = c.Status.GetVersion(ctx, &berthv1.GetVersionRequest{}); err != nil {
					return err
				}
			}
			return a.Show(v, func() { printVersion(a, v) })
		})
	cmd.Flags().BoolVar(&server, "server", false, "show the server's version")
	return a.WithOutput(cmd)
}

func printVersion(a *cli.App, v *berthv1.Version) {
	a.Printf("berth %s  %s  %s", v.GetVersion(), v.GetPlatform(), v.GetGo())
	if c := v.GetCommit(); c != "" {
		a.Printf("  commit %s", c)
	}
	if c := v.GetClusterId(); c != "" {
		a.Printf("  cluster %s", c)
	}
	if r := v.GetRegion(); r != "" {
		a.Printf("  region %s", r)
	}
	if level := v.GetClusterFeatureLevel(); level > 0 {
		a.Printf("  feature level %d of %d", level, v.GetFeatureLevel())
	}
	a.Printf("\n")
}
