package restored

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// The values of UnconfirmedCredential.kind.
const (
	kindNode    = "node"
	kindPeering = "peering"
	kindToken   = "token"
	kindUser    = "user"
)

// Unconfirmed returns the credentials that wait for an administrator, sorted by kind and name.
func Unconfirmed(view *state.View, now time.Time) (all []*berthv1.UnconfirmedCredential) {
	for c := range view.NodeCertificates() {
		if c.GetUnconfirmed() {
			all = append(all, &berthv1.UnconfirmedCredential{Kind: kindNode, Id: c.GetNodeId(), Name: c.GetNodeName(), CreateTime: c.GetJoinTime()})
		}
	}
	for _, r := range activePeerings(view) {
		if traffickind.IsUnconfirmedPeering(r) {
			all = append(all, &berthv1.UnconfirmedCredential{Kind: kindPeering, Id: r.GetName(), Name: r.GetName(), CreateTime: r.GetCreateTime()})
		}
	}
	for t := range view.Tokens("") {
		if t.GetUnconfirmed() && t.ActiveAt(now) {
			all = append(all, &berthv1.UnconfirmedCredential{Kind: kindToken, Id: t.GetId(), Name: t.GetName(), Policies: t.GetPolicies(), CreateTime: t.GetCreateTime()})
		}
	}
	for u := range view.Users("") {
		if u.GetUnconfirmed() {
			all = append(all, &berthv1.UnconfirmedCredential{Kind: kindUser, Id: u.GetId(), Name: u.GetName(), Policies: u.GetPolicies(), CreateTime: u.GetCreateTime()})
		}
	}
	slices.SortStableFunc(all, func(a, b *berthv1.UnconfirmedCredential) int {
		return cmp.Or(cmp.Compare(a.GetKind(), b.GetKind()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return all
}

// Select returns the credentials that selectors name, as in ConfirmCredentialsRequest.
func Select(all []*berthv1.UnconfirmedCredential, selectors []string) ([]*berthv1.UnconfirmedCredential, error) {
	if len(selectors) == 0 {
		return nil, problem.New(problem.Invalid, "credentials", "no credential specified").WithRemedy(selectorRemedy)
	}
	selected := map[*berthv1.UnconfirmedCredential]bool{}
	for _, selector := range selectors {
		kind, name, single := strings.Cut(selector, "/")
		if !slices.Contains([]string{kindNode, kindPeering, kindToken, kindUser}, kind) {
			return nil, problem.New(problem.Invalid, "credentials", "invalid credential %.80q", selector).WithRemedy(selectorRemedy)
		}
		matches := 0
		for _, c := range all {
			if c.GetKind() == kind && (!single || c.GetId() == name || c.GetName() == name) {
				selected[c] = true
				matches++
			}
		}
		switch {
		case single && matches == 0:
			return nil, problem.New(problem.NotFound, "credentials", "%.80q is not an unconfirmed credential", selector).WithRemedy("list them with %s", listCommand)
		case single && matches > 1:
			return nil, problem.New(problem.Invalid, "credentials", "%.80q matches %d credentials", selector, matches).WithRemedy("use %s/ID", kind)
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(c *berthv1.UnconfirmedCredential) bool { return !selected[c] }), nil
}

const (
	listCommand    = "berth operator snapshot credentials"
	selectorRemedy = "use node, peering, token or user, or KIND/NAME for one of them"
)

// Feature reports unconfirmed credentials as a problem.
func Feature(h *feature.Host) feature.Feature {
	return feature.Feature{Health: feature.HealthSource{Find: func(_ context.Context, r *feature.Report) {
		waiting := Unconfirmed(r.View, r.Now)
		if len(waiting) == 0 || !h.Core.AuthEnforced() && r.View.Authority() == nil {
			return
		}
		r.Add(feature.Problem{
			Kind: "cluster", Check: "credentials", Critical: waiting[0].GetKind() == kindNode, NextStep: listCommand,
			Summary: fmt.Sprintf("has disabled the credentials of a restored snapshot, and %d are not confirmed", len(waiting)),
			Cause:   "they may have been revoked after the snapshot was saved",
		})
	}}}
}
