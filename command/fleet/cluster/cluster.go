package cluster

import (
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/command/internal/cli"
)

// Commands returns `berth cluster`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("cluster", "Create and join secured clusters, and manage their certificates", "", a.clusterInit(), a.clusterJoin(),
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
