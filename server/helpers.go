package server

import (
	"slices"

	"github.com/berthd/berth/server/internal/packs"
	"github.com/berthd/berth/server/internal/workload/specparse"
)

// Helpers are the processes that a server starts from its own executable, whose main must dispatch them.
var Helpers = slices.Concat(specparse.Helpers, packs.Helpers)
