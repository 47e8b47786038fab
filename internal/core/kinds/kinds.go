// Package kinds is the list of the features that declare kinds of resources. It registers all of them with package
// resource, so a package that looks kinds up by name imports it for that effect.
package kinds

import (
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/internal/history/historykind"
	"github.com/berthd/berth/internal/image/imagekind"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/internal/workload/workloadkind"
)

func init() {
	resource.Register(slices.Concat(
		[]resource.Definition{resource.ApplySet},
		fleetkind.Kinds(),
		healthkind.Kinds(),
		historykind.Kinds(),
		imagekind.Kinds(),
		networkkind.Kinds(),
		packkind.Kinds(),
		securitykind.Kinds(),
		storagekind.Kinds(),
		traffickind.Kinds(),
		vmkind.Kinds(),
		workloadkind.Kinds(),
	)...)
}
