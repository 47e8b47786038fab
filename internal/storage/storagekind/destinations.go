package storagekind

import (
	"fmt"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Earlier releases wrote the backups of VMs to the destinations in agent.backups, unless a target was named. Those
// backups now go to the default target, so a cluster with destinations needs one.

// AttributeDestinations is "true" for a node whose agent has destinations.
const AttributeDestinations = "backups.destinations"

// DestinationsRemedy is the correction for a cluster that has destinations, but no default target.
const DestinationsRemedy = `declare the backup_target "default", and remove -place from the commands that create backups`

// DefaultTargetRef returns the target of the backups that name none.
func DefaultTargetRef() *berthv1.ResourceRef { return BackupTarget.Ref("", "default") }

// DestinationsFinding returns the upgrade check's finding for nodes with destinations in a cluster without a default target.
func DestinationsFinding(nodes []string) *berthv1.UpgradeFinding {
	const shown = 5
	names := strings.Join(nodes[:min(len(nodes), shown)], ", ")
	if len(nodes) > shown {
		names += fmt.Sprintf(" and %d more", len(nodes)-shown)
	}
	return &berthv1.UpgradeFinding{
		Check: "backups", Result: "failed", Remedy: DestinationsRemedy,
		Message: "from feature level 5, agent.backups is read-only, and no target replaces it for the VMs on " + names,
	}
}
