package host

import (
	"github.com/spf13/cobra"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/metal"
)

func machineCheck(a *cli.App) *cobra.Command { return metal.CheckCommand(a, agent.CheckBMC) }
