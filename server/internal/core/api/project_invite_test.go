package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/oidc"
)

// addProject creates a project, and returns a login of its new owner.
func (c userCluster) addProject(name, owner string) string {
	c.t.Helper()
	c.manage("projects", object{"name": name, "owner": owner, "confirm": true})
	return c.loginOf(c.userID(owner))
}

func (c userCluster) userID(name string) string { return c.leader.store.View().UserNamed(name).GetId() }

func (c userCluster) addMember(secret, project string, body object) response {
	return c.post(secret, "namespaces/"+project+"/members", body)
}

func (c userCluster) invite(secret, project, name string) string {
	c.t.Helper()
	return invitationOf(c.addMember(secret, project, object{"user": name, "invite": true}).want(c.t, 200))
}

func (c userCluster) removeMember(secret, project, name string) response {
	return c.rest(secret, "DELETE", "/v1/namespaces/"+project+"/members?kind=user&member_id="+c.userID(name), "")
}

func (c userCluster) accept(invitation string) response {
	return c.post("", "auth/invitation/accept", object{"invitation": invitation, "password": goodPassword})
}

func TestInvitingANameInAdvanceGainsNothing(t *testing.T) {
	c := newUserCluster(t)
	alice, mallory, admin := c.addProject("lab", "alice"), c.addProject("evil", "mallory"), c.token("admin")
	c.accept(c.invite(mallory, "evil", "bob")).want(t, 200)
	early := c.invite(mallory, "evil", "carol")
	for _, name := range []string{"bob", "carol"} {
		c.addMember(alice, "lab", object{"user": name}).contains(t, 409, `invited by the tenant "mallory"`)
		c.addMember(alice, "lab", object{"user": name, "invite": true}).contains(t, 409, "-confirm")
		c.post(admin, "projects", object{"name": "new", "owner": name}).contains(t, 409, "-confirm")
		for _, grant := range []object{{"policies": values("admin")}, {"groups": values("sre")}, {"unix": object{"uid": 7, "gid": 7}}} {
			c.post(admin, "users/"+name+"/update", grant).contains(t, 409, `mallory of project "evil"`)
		}
	}
	if c.leader.store.View().Namespace("new") != nil {
		t.Error("a refused request left a project")
	}
	c.addMember(alice, "lab", object{"user": "carol", "invite": true, "confirm": true}).contains(t, 403, "invited by someone else")

	// A reset takes the invitation from the tenant permanently.
	vouched := object{"policies": values("viewer:shop"), "confirm": true}
	c.post(admin, "users/carol/update", vouched).contains(t, 409, "berth user reset carol")
	reset := invitationOf(c.manage("users/carol/reset", object{}))
	c.addMember(mallory, "evil", object{"user": "carol", "invite": true}).want(t, 403)
	c.removeMember(mallory, "evil", "carol").want(t, 200)
	c.accept(early).want(t, 401)
	c.manage("users/carol/update", vouched)
	c.accept(reset).want(t, 200)
	c.addMember(alice, "lab", object{"user": "carol"}).want(t, 200)

	// One confirmation is enough, and the inviter needs none.
	c.addMember(alice, "lab", object{"user": "bob", "role": "viewer", "confirm": true}).want(t, 200)
	c.addMember(alice, "lab", object{"user": "bob", "role": "owner"}).want(t, 200)
	c.removeMember(mallory, "evil", "bob").want(t, 200)
	c.addMember(mallory, "evil", object{"user": "bob"}).want(t, 200)

	// A later user with the inviter's name is not the inviter.
	c.invite(mallory, "evil", "dave")
	c.rest(admin, "DELETE", "/v1/users/mallory", "").want(t, 200)
	namesake := c.addProject("evil", "mallory")
	c.addMember(namesake, "evil", object{"user": "dave", "invite": true}).want(t, 403)
}

func TestInvitationEndsWithItsSender(t *testing.T) {
	c := newUserCluster(t)
	alice := c.addProject("lab", "alice")
	c.addMember(alice, "lab", object{"user": "bob", "role": "owner", "invite": true}).want(t, 200)
	c.addMember(alice, "lab", object{"user": "bob", "invite": true}).contains(t, 200, `"role":"owner"`)
	c.removeMember(alice, "lab", "alice").contains(t, 409, "would have no owner")
	bob := c.loginOf(c.userID("bob"))
	kept := c.invite(bob, "lab", "carol")
	check := func(status int, want string) {
		t.Helper()
		c.post("", "auth/invitation/check", object{"invitation": kept}).contains(t, status, want)
	}
	c.manage("users/bob/update", object{"disabled": true})
	check(401, "its sender has lost access")
	c.manage("users/bob/update", object{"disabled": false})
	check(200, "carol")
	c.removeMember(alice, "lab", "bob").contains(t, 200, "bob invited the member carol")
	c.accept(kept).contains(t, 401, "its sender has lost access")

	// Removing a user who never accepted frees the name.
	c.addMember(alice, "lab", object{"user": "carol", "invite": true}).want(t, 403)
	c.removeMember(alice, "lab", "carol").want(t, 200)
	c.accept(c.invite(alice, "lab", "carol")).want(t, 200)
	c.removeMember(alice, "lab", "carol").want(t, 200)
	c.login("carol", nil)

	token := c.token("admin:lab")
	kept = c.invite(token, "lab", "dave")
	check(200, "dave")
	c.post(token, "auth/logout", object{}).want(t, 200)
	check(401, "its sender has lost access")
}

func TestInviteesOfAProjectAreBounded(t *testing.T) {
	c := newUserCluster(t)
	alice := c.addProject("lab", "alice")
	c.addMember(alice, "lab", object{"user": "bob", "role": "owner", "invite": true}).want(t, 200)
	project := c.leader.store.View().UserNamed("bob").GetInvitingProject()
	c.update(func(tx *state.Tx) {
		for i := range 199 {
			tx.PutUser(&berthv1.UserRecord{User: &berthv1.User{Id: fmt.Sprint(i), Name: fmt.Sprint("u", i), InvitingProject: project}})
		}
	})
	c.addMember(c.loginOf(c.userID("bob")), "lab", object{"user": "carol", "invite": true}).contains(t, 429, "has invited 200 users")
	c.invite(c.token("operator"), "lab", "carol")
}

func withOIDC(cfg *Config) {
	cfg.Auth.OIDC = &OIDCConfig{Issuer: "https://id.invalid", ClientID: "berth", Groups: map[string][]string{"staff": {"viewer:shop"}}}
}

func (c userCluster) oidcLogin(u oidc.User) (*berthv1.IssuedToken, error) {
	u.Issuer, u.TTL = "https://id.invalid", time.Hour
	return c.leader.api.features.People.OIDCLogin(c.t.Context(), u, problem.New(problem.Denied, "", "no mapped group"))
}

func TestOIDCUserJoinsAtFirstLogin(t *testing.T) {
	c := newUserCluster(t, withOIDC)
	const email, jobs = "bob@example.test", "/v1/jobs?namespace=lab"
	c.post(c.token("operator"), "projects", object{"name": "lab", "owner": "alice"}).contains(t, 409, "has an OIDC provider")
	alice := c.addProject("lab", "alice")
	c.addMember(alice, "lab", object{"user": "bob", "invite": true}).contains(t, 409, "email address")
	added := c.addMember(alice, "lab", object{"user": "Bob@example.test", "invite": true})
	if added.contains(t, 200, `"status":"pending"`); strings.Contains(added.body, "berthinvite_") {
		t.Errorf("the inviter has a credential: %s", added.body)
	}
	c.attempt(email, nil).want(t, 401)

	// Neither a chosen name nor a similar address claims the user, or takes a free name that it only resembles.
	for i, other := range []oidc.User{{Name: email}, {Name: "+" + email, VerifiedEmail: "+" + email}, {Name: "éceo@example.test"}, {Name: "\u212Aim@example.test"}} {
		other.Subject, other.Groups = fmt.Sprint("other", i), []string{"staff"}
		issued, err := c.oidcLogin(other)
		noError(t, err)
		if c.rest(issued.GetSecret(), "GET", jobs, "").want(t, 403); strings.HasSuffix(issued.GetToken().GetName(), ".test") {
			t.Errorf("%q has the name %s", other.Name, issued.GetToken().GetName())
		}
	}
	issued, err := c.oidcLogin(oidc.User{Subject: "bob", Name: email, VerifiedEmail: email})
	noError(t, err)
	c.rest(issued.GetSecret(), "GET", jobs, "").want(t, 200)
	_, err = c.oidcLogin(oidc.User{Subject: "successor", Name: email, VerifiedEmail: email})
	wantRefusal(t, err, problem.Denied, "no mapped group")

	// Disabling the user also ends a login from before the cluster had users.
	earlier, secret, err := identity.NewToken(email, []string{"viewer:shop"}, time.Hour)
	noError(t, err)
	earlier.CreatedBy = "oidc:bob"
	c.update(func(tx *state.Tx) { tx.PutToken(earlier) })
	c.rest(secret, "GET", shopJobs, "").want(t, 200)
	c.manage("users/"+email+"/update", object{"disabled": true})
	c.rest(secret, "GET", shopJobs, "").contains(t, 401, "revoked")
}

func TestGroupOfOneSource(t *testing.T) {
	c := newUserCluster(t, withOIDC, func(cfg *Config) {
		cfg.Auth.LDAP = &LDAPConfig{URLs: []string{"ldaps://ldap.invalid"}, BindDN: "cn=reader", BindPassword: "x", UserBase: "ou=people"}
	})
	admin := c.token("admin")
	c.addMember(admin, "rival", object{"group": "sre"}).contains(t, 400, "put ldap:, oidc: or local:")
	c.addMember(admin, "rival", object{"group": "ldap:sre"}).contains(t, 200, "no known user is in the group")
	c.update(func(tx *state.Tx) {
		tx.PutUser(&berthv1.UserRecord{User: &berthv1.User{Id: "1", Name: "lee", Source: berthv1.User_ldap, Groups: []string{"sre"}}})
	})
	issued, err := c.oidcLogin(oidc.User{Subject: "mallory", Name: "mallory", Groups: []string{"staff", "sre", "ldap:sre"}})
	noError(t, err)
	c.rest(issued.GetSecret(), "GET", "/v1/jobs?namespace=rival", "").want(t, 403)
	c.rest(c.loginOf("1"), "GET", "/v1/jobs?namespace=rival", "").want(t, 200)
}
