package cluster

import (
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/program"
)

// Commands returns `berth cluster`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("cluster", "Create, join and check clusters, and manage their certificates", "",
		a.Delegate(program.Daemon, "cluster init", "Create a secured cluster with this host as its first server"),
		a.Delegate(program.Daemon, "cluster join", "Set up this host as an agent or as another server"),
		a.check(),
		a.Group("token", "Manage join tokens", "", a.joinTokenCreate(), a.joinTokenList(), a.joinTokenDelete()),
		a.Group("cert", "Manage node certificates", "", a.certList(), a.certRevoke()),
		a.Group("ca", "Manage the certificate authority", "", a.caStatus(), a.caExport(), a.caRotate()),
		a.Group("secret", "Manage the cluster secret", "", a.secretRotate()),
		a.Group("auth", "Manage the authentication mode", "", a.authSet()),
	)
}

func formatExpiry(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().Format(time.RFC3339)
}
