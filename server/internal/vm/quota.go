package vm

import (
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
)

// tally is what the earlier VMs of a request will add to quotas and pools.
type tally struct {
	// volumes are new or larger.
	volumes []*berthv1.Volume
	// use is keyed by namespace.
	use map[string]scheduler.Use
}

func tallyOf(w *feature.Write) *tally {
	t, ok := w.Tally[vmkind.VM.Name].(*tally)
	if !ok {
		t = &tally{use: map[string]scheduler.Use{}}
		if w.Tally != nil {
			w.Tally[vmkind.VM.Name] = t
		}
	}
	return t
}
