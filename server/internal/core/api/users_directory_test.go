package api

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/slapdtest"
	"github.com/berthd/berth/server/internal/core/feature"
)

// recheckFailures counts the failed passes in a log.
type recheckFailures struct{ atomic.Int32 }

func (f *recheckFailures) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "cannot recheck") {
		f.Add(1)
	}
	return len(line), nil
}

func TestDirectoryUser(t *testing.T) {
	ldap, failures := slapdtest.Start(t), &recheckFailures{}
	c := newUserCluster(t, func(cfg *Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(failures, nil))
		cfg.Auth.LDAP = &LDAPConfig{
			URLs: []string{ldap.URL}, RootCAs: ldap.RootCAs, BindDN: slapdtest.ReaderDN, BindPassword: slapdtest.ReaderPassword,
			UserBase: slapdtest.People, GroupBase: slapdtest.Groups, Groups: map[string][]string{"shop": {"developer:shop"}}, Recheck: time.Second,
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.leader.api.LeaderLoops()["directory"](ctx) })
	defer running.Wait()
	defer cancel()
	await := func(what string, done func() bool) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("still waiting for %s", what)
			}
		}
	}
	awaitStatus := func(secret string, status int) {
		t.Helper()
		await("a recheck", func() bool { return c.rest(secret, "GET", shopJobs, "").status == status })
	}

	const group = "cn=shop," + slapdtest.Groups
	dn := ldap.AddPerson("alice", "uidNumber: 1001", "gidNumber: 100", "sshPublicKey: "+sampleKey, "sshPublicKey: junk")
	ldap.Add(group, "objectClass: groupOfNames", "cn: shop", "member: "+dn)
	password := object{"password": "alice-secret"}
	c.attempt("alice", nil).contains(t, 401, "wrong user name or password")
	login := c.login("alice", password)
	personal := c.personalToken(login, "viewer:shop")
	caller := c.rest(login, "GET", "/v1/auth/caller", "")
	caller.contains(t, 200, `"directory_ssh_keys":["`+sampleKey+`"],"unix":{"uid":1001,"gid":100,"from_directory":true,"groups":[],"home":""}`)
	c.post(login, "account/password", object{"password": "alice-secret", "new_password": goodPassword}).contains(t, 409, "change it there")
	c.post(login, "account/second-factors/start", object{"password": "alice-secret", "kind": "totp"}).want(t, 200)
	c.post(c.token("admin"), "users/alice/update", object{"groups": values("sre")}).want(t, 409)

	// An invitation cannot take the name of a directory user, and a local group has no directory group's roles.
	ldap.AddPerson("bob")
	owner := c.addProject("lab", "olga")
	if bob := c.addMember(owner, "lab", object{"user": "bob", "invite": true}).want(t, 200); bob["invitation"] != nil {
		t.Errorf("got %v", bob)
	}
	ldap.AddPerson("erin")
	c.addMember(owner, "lab", object{"user": "erin"}).want(t, 200)
	c.rest(c.login("erin", object{"password": "erin-secret"}), "GET", "/v1/jobs?namespace=lab", "").want(t, 200)

	// A name that a tenant took earlier does not keep the directory's user out.
	c.accept(c.invite(owner, "lab", "dave")).want(t, 200)
	ldap.AddPerson("dave")
	c.rest(c.login("dave", object{"password": "dave-secret"}), "GET", "/v1/jobs?namespace=lab", "").want(t, 403)
	c.rest(c.login("dave", nil), "GET", "/v1/jobs?namespace=lab", "").want(t, 200)

	// A directory's names can have any characters, but each has only one spelling.
	ldap.Add("cn=unix,"+slapdtest.Groups, "objectClass: groupOfNames", "cn: unix", "member: "+ldap.AddPerson("Jörg (qa) Lee"))
	c.rest(c.login("jörg (QA) lee", object{"password": "Jörg (qa) Lee-secret"}), "GET", "/v1/auth/caller", "").contains(t, 200, `"groups":["unix"]`)
	for _, name := range []string{"jörg  (qa) lee", "j*", "*)(uid=*"} {
		c.attempt(name, object{"password": "Jörg (qa) Lee-secret"}).want(t, 401)
	}

	c.addUser("carol")
	c.manage("users/carol/update", object{"groups": values("shop")})
	c.rest(c.login("carol", nil), "GET", shopJobs, "").want(t, 403)

	// An outage removes no user, and local users can still log in.
	ldap.Stop()
	await("a failed recheck", func() bool { return failures.Load() > 0 })
	c.rest(login, "GET", shopJobs, "").want(t, 200)
	c.attempt("alice", password).contains(t, 503, "did not answer")
	report := &feature.Report{Now: time.Now().Add(time.Hour)}
	if c.leader.api.features.People.Feature().Health.Find(t.Context(), report); len(report.Problems) != 1 || report.Problems[0].Settling {
		t.Errorf("got the problems %v", report.Problems)
	}
	c.login("carol", nil)
	ldap.Resume()

	ldap.Set(group, "member", slapdtest.ReaderDN)
	awaitStatus(personal, 403)
	ldap.Rename(dn, "uid=alicia")
	dn = "uid=alicia," + slapdtest.People
	ldap.Set(group, "member", dn)
	awaitStatus(personal, 200)
	c.rest(login, "GET", "/v1/auth/caller", "").contains(t, 200, `"name":"alicia"`)

	// A missing base removes no user. A locked account loses its logins, and its tokens until it is unlocked.
	ended := make(chan response)
	go func() { ended <- c.rest(personal, "GET", "/v1/events?namespace=shop", "") }()
	before := failures.Load()
	ldap.Rename(slapdtest.People, "ou=moved")
	await("a recheck without the base", func() bool { return failures.Load() > before })
	ldap.Rename(strings.Replace(slapdtest.People, "people", "moved", 1), "ou=people")
	c.rest(login, "GET", shopJobs, "").want(t, 200)
	ldap.Set(dn, "nsAccountLock", "true")
	if got := (<-ended).body; !strings.Contains(got, "removed from the directory") {
		t.Errorf("the stream ended with %s", got)
	}
	ldap.Set(dn, "nsAccountLock")
	awaitStatus(personal, 200)
	c.rest(login, "GET", shopJobs, "").contains(t, 401, "revoked")

	// A new entry with the same name is another user.
	c.manage("users/alicia/update", object{"policies": values("admin")})
	ldap.Delete(dn)
	ldap.AddPerson("alicia")
	c.rest(c.login("alicia", object{"password": "alicia-secret"}), "GET", "/v1/users", "").want(t, 403)
	awaitStatus(personal, 401)
}
