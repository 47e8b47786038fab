package ovndb

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// Losses finds whether the databases outlive some hosts. Without them, traffic continues, but no instance gets a port.
var Losses = feature.LossSource{Prepare: func(view *state.View) func(*feature.Loss) {
	r := view.Resource(networkkind.OVN.Ref("", networkkind.OVN.FixedName))
	members, external := networkkind.OVNStatus(r).GetMembers(), networkkind.OVN.Spec(r).GetExternal().GetNorthbound()
	users := feature.NamespacesOf(view.Resources(networkkind.Network.Name, ""), func(*berthv1.Resource) bool { return true })
	return func(l *feature.Loss) {
		lost, remaining := 0, 0
		for id := range members {
			if l.Includes(id) {
				lost++
			} else if l.Spares(id) {
				remaining++
			}
		}
		impact := &berthv1.FailureImpact{Kind: r.GetKind(), Name: r.GetName(), Cause: failure.Network, DependentNamespaces: users}
		switch {
		case len(users) == 0:
			return
		case slices.ContainsFunc(external, func(remote string) bool { _, address, _ := strings.Cut(remote, ":"); return l.Reaches(address) }):
			impact.Verdict, impact.Summary = failure.Unknown, "tenant networks may accept no new instances"
			impact.Reason, impact.Remedy = "an OVN database that Berth does not run is there", "check that the database has a quorum elsewhere"
		case lost == 0 || remaining > len(members)/2:
			return
		case remaining == 0:
			impact.Verdict, impact.Summary = failure.Fails, "tenant networks accept no new instances"
			impact.Reason, impact.Remedy = "no other server runs OVN's databases", "install OVN's central programs on three servers; see berth describe ovn "+r.GetName()
		default: // see pass.reconcile
			impact.Verdict, impact.Summary = failure.Survives, "the leader creates OVN's databases again"
			impact.Reason = fmt.Sprintf("%d of their %d members would remain", remaining, len(members))
		}
		l.Add(impact)
	}
}}
