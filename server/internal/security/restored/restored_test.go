package restored

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func token(id string) *berthv1.Token {
	return &berthv1.Token{Id: id, Name: id, ExpireTime: timestamppb.New(now.Add(time.Hour)), Login: id == "login"}
}

func user(id, password string, policies ...string) *berthv1.UserRecord {
	return &berthv1.UserRecord{User: &berthv1.User{Id: id, Name: id, Policies: policies}, Secrets: &berthv1.Ciphertext{Data: []byte(password)}}
}

func project(name, id string, roles ...string) *berthv1.Namespace {
	ns := &berthv1.Namespace{Name: name, Id: id}
	for i, role := range roles {
		ns.Members = append(ns.Members, &berthv1.NamespaceMember{Kind: "group", Id: fmt.Sprint(i), Role: role})
	}
	return ns
}

func saved(tx *state.Tx) {
	tx.SetClusterID("cluster")
	for _, id := range []string{"kept", "revoked", "deleted", "login"} {
		tx.PutToken(token(id))
	}
	tx.PutUser(user("alice", "old", "admin", "viewer"))
	tx.PutUser(user("bob", "old"))
	tx.PutUser(user("carol", "old"))
	tx.PutPolicy(&berthv1.Policy{Name: "p", Cluster: []string{"cluster-read", "admin"}, Namespaces: []*berthv1.NamespaceRule{{Name: "a", Capabilities: []string{"read"}}}})
	tx.PutNamespace(project("a", "1", "owner", "viewer", "owner"))
	tx.PutNamespace(project("b", "2", "owner"))
	tx.PutNodeCertificate(&berthv1.NodeCertificate{NodeId: "n1", NodeName: "n1", JoinTime: timestamppb.New(now)})
	tx.PutConductors(&berthv1.Conductors{Approved: []*berthv1.ConductorApproval{{NodeId: "n1"}}})
	tx.PutJoinToken(&berthv1.JoinToken{Id: "join"})
}

func later(tx *state.Tx) {
	tx.PutToken(edited(token("revoked"), func(t *berthv1.Token) { t.RevokeTime = timestamppb.New(now) }))
	tx.DeleteToken("deleted")
	tx.PutToken(token("backdoor"))
	tx.PutToken(edited(token("host"), func(t *berthv1.Token) { t.CreatedBy = "host" }))
	tx.PutUser(user("alice", "new", "viewer", "operator"))
	tx.PutUser(edited(user("bob", "old"), func(r *berthv1.UserRecord) { r.User.Disabled = true }))
	tx.DeleteUser("carol")
	tx.PutPolicy(&berthv1.Policy{Name: "p", Cluster: []string{"cluster-read"}})
	tx.PutNamespace(project("a", "1", "developer", "owner"))
	tx.PutNamespace(project("b", "3", "owner"))
	for _, id := range []string{"n1", "n2"} {
		tx.PutNodeCertificate(&berthv1.NodeCertificate{NodeId: id, JoinTime: timestamppb.New(now.Add(time.Second)), Revoked: true})
	}
	tx.PutConductors(&berthv1.Conductors{})
	tx.DeleteJoinToken("join")
}

func storeOf(writes ...func(*state.Tx)) *state.Store {
	store := state.New()
	for i, write := range writes {
		store.Update(uint64(i+1), now, write)
	}
	return store
}

// restore returns the amended snapshot after it was written and read again.
func restore(t *testing.T, snapshot, live *state.Store) *state.View {
	t.Helper()
	copySecrets := func(_, _ *state.View, r *berthv1.UserRecord) (*berthv1.Ciphertext, error) { return r.GetSecrets(), nil }
	var file bytes.Buffer
	if err := Amend(snapshot, live.View(), copySecrets, now); err != nil {
		t.Fatal(err)
	}
	if err := snapshot.View().Write(&file); err != nil {
		t.Fatal(err)
	}
	read, err := state.Read(&file)
	if err != nil {
		t.Fatal(err)
	}
	return read.View()
}

func names(credentials []*berthv1.UnconfirmedCredential) (text string) {
	for _, c := range credentials {
		text += " " + c.GetKind() + "/" + c.GetName()
	}
	return text
}

func TestLaterRevocationsSurvive(t *testing.T) {
	v := restore(t, storeOf(saved), storeOf(saved, later))
	members := v.Namespace("a").GetMembers()
	for claim, holds := range map[string]bool{
		"an untouched token works":             v.Token("kept").ActiveAt(now) && v.Token("login").ActiveAt(now),
		"a revoked token stays revoked":        v.Token("revoked").GetRevokeTime() != nil,
		"a deleted token stays deleted":        v.Token("deleted") == nil,
		"a later token is gone":                v.Token("backdoor") == nil,
		"a token from a server's host is kept": v.Token("host").ActiveAt(now),
		"the new password applies":             string(v.UserRecord("alice").GetSecrets().GetData()) == "new",
		"a user has only the common roles":     fmt.Sprint(v.User("alice").GetPolicies()) == "[viewer]",
		"a disabled user stays disabled":       v.User("bob").GetDisabled(),
		"a deleted user stays deleted":         v.UserNamed("carol") == nil,
		"a policy stays narrow":                fmt.Sprint(v.Policy("p").GetCluster(), v.Policy("p").GetNamespaces()) == "[cluster-read] []",
		"members have the lesser role":         len(members) == 2 && members[0].GetRole() == "developer" && members[1].GetRole() == "viewer",
		"a namesake's members do not count":    len(v.Namespace("b").GetMembers()) == 0,
		"nodes stay revoked":                   v.NodeCertificate("n1").GetRevoked() && v.NodeCertificate("n2").GetRevoked() && v.Conductor("n1") == nil,
		"a deleted join token stays deleted":   v.JoinToken("join") == nil,
		"nothing needs confirmation":           len(Unconfirmed(v, now)) == 0,
	} {
		if !holds {
			t.Errorf("false: %s", claim)
		}
	}
}

func TestUnknownHistoryDisablesCredentials(t *testing.T) {
	for name, live := range map[string]*state.Store{
		"an empty cluster": state.New(),
		"another cluster":  storeOf(later, later, func(tx *state.Tx) { tx.SetClusterID("other") }),
		"an older state":   storeOf(saved),
	} {
		v := restore(t, storeOf(saved, func(*state.Tx) {}), live)
		want := " token/deleted token/kept token/revoked user/alice user/bob user/carol"
		if !live.NodeCertificate("n1").GetRevoked() {
			want = " node/n1" + want
		} else if !v.NodeCertificate("n1").GetRevoked() || !v.NodeCertificate("n2").GetRevoked() {
			t.Errorf("%s: a known revocation is lost", name)
		}
		if got := names(Unconfirmed(v, now)); got != want {
			t.Errorf("%s: got%s", name, got)
		}
		if v.Token("login") != nil || v.JoinToken("join") != nil {
			t.Errorf("%s: a login or a join token is left", name)
		}
	}
}

func TestUndoingARestoreDeletesNobody(t *testing.T) {
	addUser := func(tx *state.Tx) { tx.PutUser(&berthv1.UserRecord{User: &berthv1.User{Id: "new", Name: "new"}}) }
	live := storeOf(saved)
	restore(t, live, storeOf(saved, addUser))
	live.Update(10, now, func(*state.Tx) {})
	if !Continues(live.View(), storeOf(saved).View()) {
		t.Error("the cluster does not continue the snapshot that it has restored")
	}
	if user := restore(t, storeOf(saved, addUser), live).UserRecord("new").GetUser(); !user.GetUnconfirmed() {
		t.Errorf("the user of the newer snapshot is %v", user)
	}
}

func TestSecondRestoreConfirmsNothing(t *testing.T) {
	live := storeOf(saved)
	restore(t, live, state.New())
	if got, want := names(Unconfirmed(restore(t, storeOf(saved), live), now)), names(Unconfirmed(live.View(), now)); got != want || got == "" {
		t.Errorf("got%s, want%s", got, want)
	}
}

func TestSelect(t *testing.T) {
	all := []*berthv1.UnconfirmedCredential{{Kind: "node", Id: "1", Name: "n"}, {Kind: "token", Id: "2", Name: "ci"}, {Kind: "token", Id: "3", Name: "ci"}}
	for _, c := range []struct {
		selectors []string
		want      string
	}{{[]string{"token"}, " token/ci token/ci"}, {[]string{"token/3", "node/n", "node"}, " node/n token/ci"}, {[]string{"user"}, ""}} {
		if got, err := Select(all, c.selectors); err != nil || names(got) != c.want {
			t.Errorf("%v: got%s, %v", c.selectors, names(got), err)
		}
	}
	for selector, kind := range map[string]problem.Kind{"token/ci": problem.Invalid, "all": problem.Invalid, "": problem.Invalid, "node/2": problem.NotFound, "node/": problem.NotFound} {
		if _, err := Select(all, []string{"node", selector}); !problem.Is(err, kind) {
			t.Errorf("%q: %v", selector, err)
		}
	}
}
