package api

import (
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

// Token implements rpc.Caller.
func (c *call) Token() *berthv1.Token { return c.token }

// User implements rpc.Caller.
func (c *call) User() *berthv1.User { return c.rights.User }

// Source implements rpc.Caller.
func (c *call) Source() string { return c.source }

func (c *call) isAdmin() bool { return c.permissions.Holds(acl.Admin, "") }

func (c *call) errNeedsSecondFactor() error {
	return problem.New(problem.Denied, "", "this cluster requires a second factor, and user %q has none", c.User().GetName()).
		WithRemedy("add one in the console, or with `berth account totp`")
}

// effectiveToken returns the caller's token with the policies that are in effect, and without its hash.
func (c *call) effectiveToken() *berthv1.Token {
	token := withoutHash(c.token)
	if token != nil {
		token.Policies, token.DeletedNamespaces = c.rights.Policies, c.rights.Lost
	}
	return token
}

// addUser names the user that a call concerns in its audit record. The name in a failed login is
// recorded only if it is a user's, because it may be a password in the wrong field.
func (c *call) addUser(target map[string]string) {
	response, _ := c.response.(proto.Message)
	for _, m := range []proto.Message{c.request, response} {
		if named, ok := m.(interface{ GetUsername() string }); ok && strings.HasPrefix(c.method, "UserService/") {
			if user := c.api.store.View().UserNamed(strings.ToLower(named.GetUsername())); user != nil {
				target["user"] = user.GetName()
			}
		}
	}
	user, _ := response.(*berthv1.User)
	switch r := response.(type) {
	case *berthv1.InvitedUser:
		user = r.GetUser()
	case *berthv1.PasswordLoginResponse:
		if target["token_id"] = r.GetIssued().GetToken().GetId(); r.GetChallenge() != nil {
			target["challenge"] = "second factor"
		}
	}
	if user != nil {
		target["user_id"], target["disabled"] = user.GetId(), strconv.FormatBool(user.GetDisabled())
		target["policies"], target["groups"] = strings.Join(user.GetPolicies(), ","), strings.Join(user.GetGroups(), ",")
	}
}
