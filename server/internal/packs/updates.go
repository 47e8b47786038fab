package packs

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/berthd/berth/internal/packs/packref"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// States in PackUpdates.
const (
	updateNone      = "current"
	updateAvailable = "available"
	updateUnknown   = "unknown"
)

// running returns the revision that updates are compared with. A failed upgrade has not installed one.
func running(record *berthv1.InstalledPack) *berthv1.PackRevision {
	return cmp.Or(lastDeployed(record.GetHistory()), latest(record))
}

func originOf(record *berthv1.InstalledPack, r *berthv1.PackRevision) packref.Ref {
	return packref.Origin(r.GetSource(), record.GetPack(), r.GetVersion())
}

// updates returns what is newer than an installation, or nil if it is uninstalled.
func (m *Manager) updates(view *state.View, k key, record *berthv1.InstalledPack) *berthv1.PackUpdates {
	if record.GetState() == stateUninstalled {
		return nil
	}
	c, _ := readCatalogue(view, k.namespace, record.GetPack()) // without an entry, the state is unknown
	u := c.updates(originOf(record, running(record)))
	m.security.describe(k, running(record), u)
	return u
}

// updates compares an installed version with the others of its own scope.
func (c catalogue) updates(installed packref.Ref) *berthv1.PackUpdates {
	e := c.find(installed.Scope, installed.Name)
	if len(e.releases) == 0 {
		return &berthv1.PackUpdates{Pack: updateUnknown}
	}
	own := e.release(installed.Version)
	u := &berthv1.PackUpdates{Pack: updateNone, Withdrawn: own.GetWithdrawn(), WithdrawnReason: own.GetReason()}
	if r := e.newest(); packref.Compare(r.GetVersion(), installed.Version) > 0 && (!packref.IsPrerelease(r.GetVersion()) || packref.IsPrerelease(installed.Version)) {
		u.Pack, u.Version, u.Reference = updateAvailable, r.GetVersion(), e.ref(r).String()
	}
	return u
}

// reportUpdates adds an installation's updates to the health report. An unknown state is not a problem.
func reportUpdates(r *feature.Report, res *berthv1.Resource, u *berthv1.PackUpdates, checking bool) {
	add := func(check, summary, cause, command, args string) *feature.Problem {
		p := feature.About(res, check, summary, cause)
		p.NextStep = feature.Command(command, p.Namespace, p.Name) + args
		r.Add(p)
		return &r.Problems[len(r.Problems)-1]
	}
	if u.GetWithdrawn() {
		add("withdrawn", "runs a withdrawn version", cmp.Or(u.GetWithdrawnReason(), "its publisher gave no reason"), "pack status", "")
	}
	if u.GetPack() == updateAvailable {
		add("version", "can be upgraded", "the catalogue has version "+u.GetVersion(), "pack upgrade", " "+u.GetReference())
	}
	if n := len(u.GetPackages()); n > 0 {
		var names []string
		for _, p := range u.GetPackages()[:min(n, 5)] {
			names = append(names, p.GetName())
		}
		cause := "Debian has updated " + strings.Join(names, ", ")
		if n > len(names) {
			cause += fmt.Sprintf(" and %d more", n-len(names))
		}
		add("security", "has security updates", cause, "pack upgrade", " -refresh-image")
	} else if checking && u != nil { // a new leader must not resolve an announced problem before it has checked
		add("security", "has not been checked for security updates", "the leader is still reading Debian's security archive", "pack status", "").Settling = true
	}
}
