package api

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestTokenErrorsNameTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		expired := c.token("viewer")
		time.Sleep(time.Hour)
		revoked, foreign := c.token("developer"), newSecuredCluster(t).token("admin")
		c.rest(revoked, "POST", "/v1/auth/logout", "{}").want(t, 200)
		for secret, cause := range map[string]string{
			"": "requires a token", "password": "malformed token: an API token starts", "tökén": "not printable",
			foreign[:40]: "the token has 40 characters", foreign[:30] + "x" + foreign[31:]: "checksum",
			foreign: "another cluster", expired: `"viewer" expired at 2000-01-01T01:00:00Z`, revoked: "was revoked at",
		} {
			c.rest(secret, "GET", "/v1/jobs", "").contains(t, 401, cause)
		}
		c.rest(expired, "GET", "/v1/version", "").want(t, 200)

		time.Sleep(8 * 24 * time.Hour)
		c.rest(c.token("admin"), "POST", "/v1/tokens", `{"name":"new","policies":["viewer"]}`).want(t, 200)
		c.rest(expired, "GET", "/v1/jobs", "").contains(t, 401, "was deleted")
	})
}

func TestOnlyTheHashOfATokenIsStored(t *testing.T) {
	c := newSecuredCluster(t)
	admin := c.token("admin")
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(2) })
	c.rest(admin, "POST", "/v1/policies", `{"name":"p","cluster":["cluster-read"]}`).want(t, 200)
	secret := c.rest(admin, "POST", "/v1/tokens", `{"name":"ci","policies":["p"]}`).want(t, 200)["secret"].(string)
	snapshot, list := c.rest(admin, "GET", "/v1/operator/snapshot", "").body, c.rest(admin, "GET", "/v1/tokens", "").body
	restored, err := state.Read(strings.NewReader(snapshot))
	noError(t, err)
	id, _ := identity.TokenID(secret)
	stored := restored.View().Token(id)
	if !identity.Matches(stored, secret) || restored.View().Policy("p") == nil {
		t.Error("the snapshot lacks the token or its policy")
	}
	if strings.Contains(fmt.Sprint(snapshot, stored, list, c.audited()), secret[30:60]) || strings.Count(list, `"secret_hash":""`) != 2 {
		t.Errorf("a secret was stored, or a hash was listed: %s", list)
	}
	c.rest(admin, "DELETE", "/v1/policies/p", "").contains(t, 409, "is used by token")
	c.rest(admin, "DELETE", "/v1/tokens/ci", "").want(t, 200)
	c.rest(admin, "DELETE", "/v1/policies/p", "").want(t, 200)
}

func TestRestoreMayDeleteTheCallersToken(t *testing.T) {
	c := newSecuredCluster(t)
	var snapshot bytes.Buffer
	noError(t, c.leader.store.View().Write(&snapshot))
	admin := c.token("admin")
	c.rest(admin, "PUT", "/v1/operator/snapshot", snapshot.String()).want(t, 200)
	c.rest(admin, "GET", "/v1/jobs", "").contains(t, 401, "unknown token")
}

func TestLosingAccessEndsOpenCalls(t *testing.T) {
	for cause, lose := range map[string]func(*securedCluster){
		"expired": func(*securedCluster) { time.Sleep(time.Minute) },
		"revoked": func(c *securedCluster) { c.rest(c.token("admin"), "DELETE", "/v1/tokens/p", "").want(c.t, 200) },
		"reduced": func(c *securedCluster) {
			c.rest(c.token("admin"), "POST", "/v1/policies", `{"name":"p","cluster":["cluster-read"]}`).want(c.t, 200)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newSecuredCluster(t)
			c.addTenants()
			c.update(func(tx *state.Tx) { tx.PutPolicy(&berthv1.Policy{Name: "p", Cluster: []string{"admin"}}) })
			agent := newFakeAgent()
			c.follower.agent = func(string, *berthv1.StreamOrder) (Stream, error) { return agent, nil }
			secret := c.token("p")
			time.Sleep(59 * time.Minute)
			ctx, conn := withToken(t.Context(), secret), c.connect(c.follower, c.asUser)
			shell, err := berthv1.NewAllocServiceClient(conn).Exec(ctx)
			noError(t, err)
			noError(t, shell.Send(&berthv1.ExecFrame{Body: &berthv1.ExecFrame_Start{Start: &berthv1.ExecStart{AllocId: shopID, Command: []string{"sh"}}}}))
			upload, err := berthv1.NewImageServiceClient(conn).ImportImage(ctx)
			noError(t, err)
			ended := make(chan any, 4)
			go func() { ended <- shell.RecvMsg(&berthv1.ExecFrame{}) }()
			go func() { ended <- upload.RecvMsg(&berthv1.Image{}) }()
			go func() { ended <- c.rest(secret, "GET", "/v1/events", "") }()
			go func() { ended <- c.rest(secret, "GET", "/v1/jobs?index=999", "") }()
			if synctest.Wait(); len(ended) > 0 {
				t.Fatalf("a call ended early: %v", <-ended)
			}
			lose(c)
			if synctest.Wait(); len(ended) != cap(ended) {
				t.Fatalf("%s: only %d calls ended", cause, len(ended))
			}
			for range cap(ended) {
				if got := fmt.Sprint(<-ended); !strings.Contains(got, cause) {
					t.Errorf("got %s, want %q", got, cause)
				}
			}
			<-agent.closed
		})
	}
}

func TestFollowerWaitsForANewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		token, secret, err := identity.NewToken("new", []string{"viewer"}, time.Hour)
		noError(t, err)
		token.ModifyRevision = 9
		put := func(tx *state.Tx) { tx.PutToken(token) }
		c.leader.store.Update(9, time.Now(), put)
		time.AfterFunc(time.Second, func() { c.follower.store.Update(9, time.Now(), put) })
		c.rest(secret, "GET", "/v1/jobs?stale=true", "").want(t, 200)
	})
}

func TestAdminTokenFromAFollowersHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t, func(cfg *Config) { cfg.Auth.Dir = t.TempDir() })
		synctest.Wait()
		used, err1 := identity.IssueAdminToken(c.follower.api.auth.Dir, time.Hour)
		unused, err2 := identity.IssueAdminToken(c.follower.api.auth.Dir, time.Hour)
		noError(t, errors.Join(err1, err2))
		c.rest(used, "GET", "/v1/tokens", "").want(t, 200)
		time.Sleep(2 * importPeriod)
		id, _ := identity.TokenID(unused)
		c.rest(used, "GET", "/v1/tokens", "").contains(t, 200, id)
	})
}

func TestRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t, func(cfg *Config) { cfg.Auth.RateLimit = 2 })
		admin := c.token("admin")
		slow := c.rest(admin, "POST", "/v1/tokens", `{"name":"slow","policies":["viewer"],"rate_limit":1}`).want(t, 200)["secret"].(string)
		for secret, burst := range map[string]int{slow: 5, c.token("viewer"): 10} {
			for range burst {
				c.rest(secret, "GET", "/v1/jobs", "").want(t, 200)
			}
			c.rest(secret, "GET", "/v1/jobs", "").contains(t, 429, "requests per second")
			c.rest(admin, "GET", "/v1/jobs", "").want(t, 200)
			time.Sleep(time.Second)
			c.rest(secret, "GET", "/v1/jobs", "").want(t, 200)
		}
	})
}

func TestAuditRecordsWritesAndDenialsOnce(t *testing.T) {
	c := newSecuredCluster(t)
	developer, variable := c.token("developer"), `{"variable":{"name":"db","items":{"password":"planted"}}}`
	c.rest(developer, "GET", "/v1/jobs", "")
	for _, secret := range []string{developer, c.token("viewer"), ""} {
		c.rest(secret, "POST", "/v1/variables", variable)
	}
	var got []string
	for _, r := range c.audited() {
		got = append(got, r.Name+"="+r.Result)
		if r.Source != "192.0.2.1" || r.Target["variable.name"] != "db" || strings.Contains(fmt.Sprint(r), "planted") {
			t.Errorf("wrong record: %+v", r)
		}
	}
	if want := "developer=ok viewer=denied =unauthenticated"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPermissiveMode(t *testing.T) {
	c := newSecuredCluster(t, func(cfg *Config) { cfg.Auth.Mode = AuthPermissive })
	c.rest("", "POST", "/v1/jobs", jobJSON("web", 1)).want(t, 200)
	if r := c.audited(); len(r) != 1 || !r[0].WouldDeny || r[0].Principal != "anonymous" {
		t.Errorf("audit log: %+v", r)
	}
	c.rest("", "POST", "/v1/tokens", `{"name":"x","policies":["admin"]}`).want(t, 401)
	c.rest("", "POST", "/v1/peers/tokens", "{}").want(t, 401)
	c.leader.api.auth.Mode = AuthOff // as during a rolling restart
	c.rest(c.token("developer:shop"), "POST", "/v1/jobs", jobJSON("web", 2)).want(t, 403)
	c.follower.api.auth.Mode = AuthOff
	c.rest("ignored", "GET", "/v1/jobs", "").want(t, 200)
	c.rest("", "GET", "/v1/tokens", "").contains(t, 409, "access control is off")
}

func TestOnlyServersDelegateAnIdentity(t *testing.T) {
	c := newSecuredCluster(t)
	ctx := metadata.AppendToOutgoingContext(t.Context(), forwardedKey, "1", certificateKey, string(c.asServer.Certificates[0].Certificate[0]))
	direct, err1 := berthv1.NewAuthServiceClient(c.connect(c.leader, c.asNode)).GetCaller(ctx, nil)
	forwarded, err2 := berthv1.NewAuthServiceClient(c.connect(c.follower, c.asNode)).GetCaller(t.Context(), nil)
	noError(t, errors.Join(err1, err2))
	if direct.GetKind() != "node" || forwarded.GetKind() != "node" {
		t.Errorf("a node became %v and %v", direct, forwarded)
	}
}

func TestIndirectAccessToAnotherNamespace(t *testing.T) {
	c := newSecuredCluster(t)
	c.addTenants()
	shop := c.token("developer:shop")
	c.rest(shop, "GET", "/v1/allocs/aaaa", "").contains(t, 200, shopID)
	c.rest(shop, "GET", "/v1/evaluations/aaaa", "").contains(t, 200, "shop.web[0] holds")
	c.rest(shop, "GET", "/v1/allocs?namespace=*&page_size=1", "").contains(t, 200, `"next_page_token":""`)
	c.rest(shop, "GET", "/v1/allocs?namespace=*&filter="+urlEscape(`preempted_by == "rival/rival/web"`), "").contains(t, 200, `"allocs":[]`)

	ctx, conn := withToken(t.Context(), shop), c.connect(c.follower, c.asUser)
	_, err := berthv1.NewBackupServiceClient(conn).ListBackups(ctx, &berthv1.BackupRef{AllocId: shopID, Machine: "rival/rival.web[0]/t"})
	wantRefusal(t, err, problem.Denied, `namespace "rival"`)
	_, err = berthv1.NewBackupServiceClient(conn).ListBackups(ctx, &berthv1.BackupRef{Node: "n1"})
	wantRefusal(t, err, problem.Denied, "every namespace")
	_, err = berthv1.NewRecycleServiceClient(conn).RestoreRetainedDisk(ctx, &berthv1.RestoreRetainedDiskRequest{DiskId: shopID, AllocId: rivalID})
	wantRefusal(t, err, problem.NotFound, "not found")
	_, err = berthv1.NewVolumeServiceClient(conn).CreateVolume(ctx, &berthv1.CreateVolumeRequest{Namespace: "shop", Name: "data", Adopt: rivalID})
	wantRefusal(t, err, problem.Denied, "every namespace")
}

func TestEventsAreFiltered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		c.addTenants()
		// The stream ends when the token expires.
		events := c.rest(c.token("viewer:shop"), "GET", "/v1/events?namespace=*&index=1", "")
		events.contains(t, 200, shopID)
		if strings.Contains(events.body, "rival") || strings.Contains(events.body, `"variable"`) {
			t.Errorf("the stream has another namespace or a variable: %.5000s", events.body)
		}
	})
}

func TestPrivilegedJob(t *testing.T) {
	c := newSecuredCluster(t)
	c.addTenants()
	developer := c.token("developer")
	job := func(config string) string {
		return `{"job":{"namespace":"shop","name":"shop","groups":[{"name":"web","tasks":[{"name":"t","driver":"exec","config":{"command":"true"` + config + `}}]}]}}`
	}
	privileged := job(`,"pid_mode":"host"`)
	c.rest(developer, "POST", "/v1/jobs", privileged).contains(t, 403, "config.pid_mode")
	c.rest(c.token("operator"), "POST", "/v1/jobs", privileged).want(t, 200)
	c.update(func(tx *state.Tx) {
		tx.PutAlloc(&berthv1.Alloc{Id: fullID("bbbb0001"), Namespace: "shop", Job: "shop", JobVersion: 2, Group: "web", NodeId: "node-1", Assignment: &berthv1.Assignment{}})
	})
	_, err := invokeMethod(withToken(t.Context(), developer), c.connect(c.follower, c.asUser), serverMethods()["AllocService/Exec"],
		&berthv1.ExecFrame{Body: &berthv1.ExecFrame_Start{Start: &berthv1.ExecStart{AllocId: "bbbb", Command: []string{"sh"}}}})
	wantRefusal(t, err, problem.Denied, `"privileged"`)
	c.rest(developer, "POST", "/v1/jobs/shop/scale", `{"namespace":"shop","count":2}`).want(t, 200)
	c.rest(developer, "POST", "/v1/jobs", job("")).contains(t, 403, "current version")
	c.rest(c.token("operator"), "POST", "/v1/jobs", job("")).want(t, 200)
	c.rest(developer, "POST", "/v1/jobs/shop/revert", `{"namespace":"shop","version":2}`).contains(t, 403, `"privileged"`)
}

func TestScrapingNeedsWhatItGrants(t *testing.T) {
	c := newSecuredCluster(t)
	c.addTenants()
	job := func(scope string) string {
		return `{"job":{"namespace":"shop","name":"m","groups":[{"name":"g","tasks":[{"name":"t","driver":"exec","config":{"command":"true"},` +
			`"identity":{"audience":["berth"],"scrape":"` + scope + `"}}]}]}}`
	}
	c.rest(c.token("admin:shop"), "POST", "/v1/jobs", job("all")).contains(t, 403, "in every namespace")
	c.rest(c.token("developer:shop"), "POST", "/v1/jobs", job("namespace")).want(t, 200)
	c.rest(c.token("developer"), "POST", "/v1/jobs", job("all")).want(t, 200)
}
