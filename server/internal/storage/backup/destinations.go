package backup

import (
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// UnreplacedDestinations returns the names of the nodes that have destinations, unless the default target exists.
func UnreplacedDestinations(view *state.View) (nodes []string) {
	if view.Resource(storagekind.DefaultTargetRef()) != nil {
		return nil
	}
	for n := range view.Nodes("") {
		if n.GetAttributes()[storagekind.AttributeDestinations] == "true" {
			nodes = append(nodes, n.GetName())
		}
	}
	return nodes
}

// addDestinations reports the nodes whose VMs were backed up to destinations, and now cannot be.
func addDestinations(r *feature.Report) {
	if nodes := UnreplacedDestinations(r.View); len(nodes) > 0 {
		r.Add(feature.Problem{
			Kind: storagekind.BackupTarget.Name, Name: storagekind.DefaultTargetRef().GetName(), Check: "destinations", Critical: true,
			Summary: "does not exist", Cause: storagekind.DestinationsFinding(nodes).GetMessage(), NextStep: storagekind.DestinationsRemedy,
		})
	}
}
