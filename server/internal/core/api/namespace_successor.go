package api

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/ownership"
	"github.com/berthd/berth/server/internal/security/people"
)

// mappedGroups returns the configured roles of OIDC and directory groups together. It tells which
// groups name a namespace, and must not be used to grant roles.
func (a *API) mappedGroups() ownership.Groups {
	all := ownership.Groups{}
	maps.Copy(all, a.auth.rules.LDAPGroups)
	if a.auth.OIDC != nil {
		for group, bindings := range a.auth.OIDC.Groups {
			all[group] = slices.Concat(all[group], bindings)
		}
	}
	return all
}

func (s authService) AllowGroup(ctx context.Context, q *berthv1.AllowGroupRequest) (*berthv1.AllowGroupResponse, error) {
	if q.GetGroup() == "" {
		return nil, problem.New(problem.Invalid, "group", "the group is required")
	}
	return &berthv1.AllowGroupResponse{}, s.change(ctx, &berthv1.AccessChanged{Change: &berthv1.AccessChanged_AllowGroup{AllowGroup: q}})
}

// explainLostAccess replaces the remedy of a denial that the deletion of a namespace may have caused.
func (c *call) explainLostAccess(denied *problem.Error) *problem.Error {
	lost := c.rights.Lost
	switch {
	case slices.Contains(lost, c.namespace):
		lost = []string{c.namespace}
	case len(lost) == 0 || c.namespace != "":
		return denied
	}
	remedy := "ask an administrator for a new token"
	if c.token.GetLogin() || strings.HasPrefix(c.token.GetCreatedBy(), people.OIDCCreator) {
		remedy = "log in again after an administrator has run berth namespace allow-group NAMESPACE GROUP"
	}
	return denied.WithRemedy("the token's access to namespace %s ended when that was deleted; %s", strings.Join(lost, ", "), remedy)
}

// attributed returns a change of a deleted namespace under that namespace's retired name, so that
// the tenants of its successor cannot see it.
func attributed(view *state.View, c state.Change) state.Change {
	name := c.Namespace
	if c.Table == state.TableNamespaces {
		name = c.Key()
	}
	former := c.Revision < view.Namespace(name).GetCreateRevision()
	if deleted := view.DeletedNamespace(name); view.Namespace(name) == nil && deleted != nil {
		former = c.Time.Before(deleted.GetDeleteTime().AsTime())
	}
	if former {
		c.Namespace = tenancy.Retired(name)
	}
	return c
}
