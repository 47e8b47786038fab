package api

import (
	"slices"
	"testing"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/server/internal/packs"
	"github.com/berthd/berth/server/internal/workload/specparse"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(slices.Concat(specparse.Helpers, packs.Helpers)...)
	m.Run()
}
