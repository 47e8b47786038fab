package fsm

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tokenRetention is how long an expired or revoked token is kept, so that errors can name the cause.
const tokenRetention = 7 * 24 * time.Hour

func (a *applier) changeAccess(cmd *berthv1.AccessChanged) error {
	switch c := cmd.GetChange().(type) {
	case *berthv1.AccessChanged_CreateToken:
		return a.createToken(c.CreateToken)
	case *berthv1.AccessChanged_RevokeToken:
		return a.revokeToken(c.RevokeToken)
	case *berthv1.AccessChanged_SetPolicy:
		if name := c.SetPolicy.GetName(); cmd.GetCreateOnly() && a.Policy(name) != nil {
			return problem.New(problem.Exists, "policy.name", "policy %q already exists", name).WithRemedy("choose another name")
		}
		a.PutPolicy(cloneWith(c.SetPolicy, func(p *berthv1.Policy) {
			p.CreateRevision, p.ModifyRevision = cmp.Or(a.Policy(p.GetName()).GetCreateRevision(), a.Revision()), a.Revision()
		}))
		return nil
	case *berthv1.AccessChanged_DeletePolicy:
		return a.deletePolicy(c.DeletePolicy)
	case *berthv1.AccessChanged_AllowGroup:
		return a.allowGroup(c.AllowGroup)
	}
	return problem.New(problem.Invalid, "change", "the log entry changes no token or policy")
}

func (a *applier) createToken(token *berthv1.Token) error {
	if a.Token(token.GetId()) != nil {
		return problem.New(problem.Exists, "token", "token %s already exists", token.GetId())
	}
	if id := token.GetUserId(); id != "" {
		if err := a.checkUserToken(a.User(id), token); err != nil {
			return err
		}
	}
	a.putNewToken(token)
	return nil
}

// putNewToken stores a token and garbage-collects those past their retention.
func (a *applier) putNewToken(token *berthv1.Token) {
	if id := token.GetUserId(); id != "" {
		a.pruneTokensOf(id)
	}
	for _, old := range slices.Collect(a.Tokens("")) {
		if a.timestamp.AsTime().Sub(old.EndTime()) > tokenRetention {
			a.DeleteToken(old.GetId())
		}
	}
	a.PutToken(cloneWith(token, func(t *berthv1.Token) { t.CreateRevision, t.ModifyRevision = a.Revision(), a.Revision() }))
}

func (a *applier) revokeToken(id string) error {
	token := a.Token(id)
	if token == nil {
		return problem.New(problem.NotFound, "token_id", "token %q not found", id)
	}
	if token.GetRevokeTime() == nil {
		a.PutToken(cloneWith(token, func(t *berthv1.Token) { t.RevokeTime, t.ModifyRevision = a.timestamp, a.Revision() }))
	}
	return nil
}

// deletePolicy deletes a policy, unless a user or an active token has it. Either would inherit any
// later policy with the same name.
func (a *applier) deletePolicy(name string) error {
	if a.Policy(name) == nil {
		return problem.New(problem.NotFound, "name", "policy %q not found", name)
	}
	binds := func(binding string) bool { return binding == name || strings.HasPrefix(binding, name+":") }
	for token := range a.Tokens("") {
		if token.ActiveAt(a.timestamp.AsTime()) && slices.ContainsFunc(token.GetPolicies(), binds) {
			return problem.New(problem.Conflict, "name", "policy %q is used by token %s (%s)", name, token.GetId(), token.GetName()).
				WithRemedy("revoke the token first")
		}
	}
	for user := range a.Users("") {
		if slices.ContainsFunc(user.GetPolicies(), binds) {
			return problem.New(problem.Conflict, "name", "policy %q is granted to user %q", name, user.GetName()).
				WithRemedy("change the user's roles first, with berth user update")
		}
	}
	a.DeletePolicy(name)
	return nil
}
