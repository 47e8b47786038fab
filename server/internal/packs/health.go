package packs

import (
	"cmp"
	"context"

	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/server/internal/core/feature"
)

// health reports the operations that have not finished, and the available updates. A pack's jobs and resources report their own problems.
func (m *Manager) health() feature.HealthSource {
	return feature.HealthSource{Find: func(_ context.Context, r *feature.Report) {
		for res := range r.View.Resources(packkind.Pack.Name, "") {
			record := packkind.Pack.Spec(res)
			s := m.stateOf(key{res.GetNamespace(), res.GetName()}, record)
			if s == stateFailed || s == stateInterrupted || s == stateChanging {
				p := feature.About(res, "operation", "has an unfinished "+record.GetOperation(), cmp.Or(record.GetReason(), "the operation was interrupted"))
				p.NextStep, p.Settling = feature.Command("pack status", p.Namespace, p.Name), s == stateChanging
				r.Add(p)
			}
			reportUpdates(r, res, m.updates(r.View, key{res.GetNamespace(), res.GetName()}, record), m.security.starting())
		}
	}}
}
