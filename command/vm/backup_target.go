package vm

import (
	"strings"

	"github.com/spf13/cobra"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// targetFlag is -target, which selects a backup_target resource as the place of VM backups.
type targetFlag struct{ place *string }

func registerTarget(cmd *cobra.Command, place *string) {
	cmd.Flags().Var(targetFlag{place}, "target", "backup_target `resource` (default: the one in the backup block)")
}

func (f targetFlag) Type() string { return "string" }

func (f targetFlag) String() string {
	if f.place == nil {
		return ""
	}
	return strings.TrimPrefix(*f.place, berthv1.TargetPlacePrefix)
}

func (f targetFlag) Set(name string) error {
	*f.place = berthv1.TargetPlacePrefix + name
	return nil
}
