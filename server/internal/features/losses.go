package features

import (
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/network/northbound"
	"github.com/berthd/berth/server/internal/network/ovndb"
	"github.com/berthd/berth/server/internal/storage"
	"github.com/berthd/berth/server/internal/storage/ceph"
	"github.com/berthd/berth/server/internal/traffic/balancer"
)

// Losses lists the features' parts of the failure check. They need no server, so simulations use them too.
var Losses = []feature.LossSource{ceph.Losses, storage.Losses, ovndb.Losses, northbound.Losses, balancer.Losses}
