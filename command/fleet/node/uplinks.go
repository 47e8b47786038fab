package node

import (
	"strings"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/network/uplink"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) printUplinks(n *berthv1.Node) {
	for _, u := range uplink.Load(n.GetAttributes()) {
		a.Printf("uplink %s  %s  %s", ui.OneLine(u.Name), a.paintLink(u.State), ui.OneLine(u.Use))
		var members []string
		for _, m := range u.Members {
			members = append(members, ui.OneLine(m.Name)+" "+a.paintLink(m.State))
		}
		if members != nil {
			a.Printf("  members %s", strings.Join(members, ", "))
		}
		a.Printf("\n")
	}
}

func (a *app) paintLink(state string) string {
	switch state {
	case uplink.Up, uplink.Standby:
		return state
	case uplink.Degraded:
		return a.Paint(ui.Warn, state)
	}
	return a.Paint(ui.Bad, ui.OneLine(state))
}
