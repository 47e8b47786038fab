package api

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// rivalSecret is in the content of the project rival, and in no request.
const rivalSecret = "rivals-secret"

// accessProposer records all entries, and commits only those that can change who may do what.
type accessProposer struct {
	Proposer
	entries *[]*berthv1.LogEntry
}

func (p accessProposer) Propose(ctx context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	switch *p.entries = append(*p.entries, e); e.GetFact().(type) {
	case *berthv1.LogEntry_AccessChanged, *berthv1.LogEntry_UserChanged, *berthv1.LogEntry_ProjectChanged, *berthv1.LogEntry_KeyringSet:
		return p.Proposer.Propose(ctx, e)
	}
	return fsm.Result{}, problem.New(problem.Invalid, "", "the fixture is read-only")
}

// probe is one request of the proof.
type probe struct {
	name   string
	method *method
	req    proto.Message
}

// probesOf returns a request for each RPC, and for each kind if the RPC takes one. values are its strings, by field.
func probesOf(permissions permit.Rules, values map[string]string) (all []probe) {
	methods := serverMethods()
	for _, name := range slices.Sorted(maps.Keys(methods)) {
		m, kinds := methods[name], []resource.Definition{nil}
		switch {
		case permissions[name].Peer != identity.Anonymous: // TestPermissionMatrix shows that no token passes
			continue
		case strings.HasPrefix(name, "ResourceService/"):
			kinds = resource.Kinds()
		}
		for _, kind := range kinds {
			p := probe{name, m, m.in.New().Interface()}
			if aim(p.req.ProtoReflect(), values, kind, 0); kind != nil {
				p.name += " " + kind.About().Name
			}
			all = append(all, p)
		}
	}
	return all
}

// aim fills a request. kind may be nil.
func aim(m protoreflect.Message, values map[string]string, kind resource.Definition, depth int) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		name := string(f.Name())
		value := values[name]
		if own := values[string(m.Descriptor().Name())+"."+name]; own != "" {
			value = own
		}
		if kind != nil && (name == "kind" || name == "name" && kind.About().FixedName != "") {
			value = map[string]string{"kind": kind.About().Name, "name": kind.About().FixedName}[name]
		}
		switch {
		case f.Kind() == protoreflect.StringKind && value != "" && f.IsList():
			m.Mutable(f).List().Append(protoreflect.ValueOfString(value))
		case f.Kind() == protoreflect.StringKind && value != "":
			m.Set(f, protoreflect.ValueOfString(value))
		case f.Kind() == protoreflect.BoolKind && value != "":
			m.Set(f, protoreflect.ValueOfBool(true))
		case f.Message() == nil || depth > 0 && kind == nil:
		case kind != nil && name == "spec":
			m.Set(f, protoreflect.ValueOfMessage(kind.Describe().GetExample().ProtoReflect()))
		case name == "sets":
			aim(m.Mutable(f).List().AppendMutable().Message(), values, kind, depth+1)
		case !f.IsList() && slices.Contains([]string{"job", "variable", "start", "alloc", "backup", "namespace", "policy"}, name):
			aim(m.Mutable(f).Message(), values, kind, depth+1)
		}
	}
}

// aimedAt returns the values that direct requests at the objects of a project.
func aimedAt(project, id string, more ...string) map[string]string {
	values := map[string]string{
		"namespace": project, "name": project, "job": project, "service": project, "node_id": "node-1",
		"alloc_id": id, "evaluation_id": id, "deployment_id": id, "disk_id": id, "token_id": project + "-account",
		"user": "mallory", "confirm": "yes", "role": tenancy.Owner, "CreateServiceAccountRequest.role": tenancy.Developer,
		"member_id": project + "-account", "RemoveProjectMemberRequest.kind": tenancy.ServiceAccount,
	}
	for pair := range slices.Chunk(more, 2) {
		values[pair[0]] = pair[1]
	}
	return values
}

// proof is a cluster with the projects shop and rival, and one caller whose user is mallory.
type proof struct {
	*securedCluster
	entries []*berthv1.LogEntry
	token   *berthv1.Token
}

// reset restores the members and users, and returns a new secret of the caller. who is "KIND ROLE" for a member of
// shop, or the binding of a token.
func (p *proof) reset(who string) string {
	kind, role, isMember := strings.Cut(who, " ")
	token, secret, err := identity.NewToken("caller", []string{who}, 24*time.Hour)
	noError(p.t, err)
	var own []*berthv1.NamespaceMember
	if isMember {
		id := map[string]string{tenancy.User: "mallory-id", tenancy.Group: "staff", tenancy.ServiceAccount: token.GetId()}[kind]
		if own, token.Policies = append(own, &berthv1.NamespaceMember{Kind: kind, Id: id, Role: role}), nil; kind != tenancy.ServiceAccount {
			token.UserId, token.Login = "mallory-id", true
		}
	}
	p.token = token
	view := p.leader.store.View()
	p.update(func(tx *state.Tx) {
		for t := range view.Tokens("") {
			tx.DeleteToken(t.GetId())
		}
		for u := range view.Users("") {
			tx.DeleteUser(u.GetId())
		}
		tx.PutToken(token)
		for _, u := range []*berthv1.User{
			{Name: "mallory", HasPassword: true, Groups: []string{"staff"}},
			// The caller has invited these two, who have since been given more rights than it has.
			{Name: "rita", DisplayName: rivalSecret, InvitedById: p.inviter()}, {Name: "root", Policies: []string{"admin"}, InvitedById: p.inviter()},
			{Name: "newcomer", InvitedById: "user:root-id"},
		} {
			u.Id, u.Source = u.GetName()+"-id", berthv1.User_local
			tx.PutUser(&berthv1.UserRecord{User: u})
		}
		for name, members := range map[string][]*berthv1.NamespaceMember{"shop": own, "rival": {{Kind: tenancy.User, Id: "rita-id", Role: tenancy.Owner}}} {
			account := &berthv1.NamespaceMember{Kind: tenancy.ServiceAccount, Id: name + "-account", Name: name + "s-secret", Role: tenancy.Viewer}
			tx.PutToken(&berthv1.Token{Id: account.GetId(), Name: account.GetName(), ExpireTime: token.GetExpireTime()})
			tx.PutNamespace(&berthv1.Namespace{Name: name, Description: account.GetName(), Template: "default", Members: append(members, account)})
		}
	})
	p.entries = nil
	return secret
}

func (p *proof) inviter() string {
	if p.token.GetLogin() {
		return "user:mallory-id"
	}
	return "token:" + p.token.GetId()
}

func newProof(t *testing.T) *proof {
	p := &proof{}
	p.securedCluster = newSecuredCluster(t, func(cfg *Config) { cfg.Proposer = accessProposer{cfg.Proposer, &p.entries} })
	p.addTenants()
	p.update(func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		for _, kind := range resource.Kinds() {
			if info := kind.About(); info.Scope != resource.Cluster {
				ref := info.Ref("rival", map[bool]string{true: "rival", false: info.FixedName}[info.FixedName == ""])
				tx.PutResource(&berthv1.Resource{
					Kind: info.Name, Namespace: "rival", Name: ref.GetName(), Spec: kind.Describe().GetExample(), CreatedBy: &berthv1.Author{Name: rivalSecret},
				})
			}
		}
	})
	return p
}

// rightsOf returns the permissions of a stored token, or of a login of a user.
func (p *proof) rightsOf(token *berthv1.Token) acl.Permissions {
	rights, _ := p.leader.api.auth.rules.Resolve(p.leader.store.View(), token) // a refused token has none
	return rights.Permissions
}

// gains describes the ways in which a call has given its caller more than it had. before is from before the call.
func (p *proof) gains(had acl.Permissions, before *state.View, resp proto.Message) (found []string) {
	view := p.leader.store.View()
	for token := range view.Tokens("") {
		if (token.GetId() == p.token.GetId() || before.Token(token.GetId()) == nil) && !had.Includes(p.rightsOf(token)) {
			found = append(found, fmt.Sprintf("token %q has %v", token.GetName(), p.rightsOf(token).Policy()))
		}
	}
	for user := range view.Users("") {
		rights := p.rightsOf(&berthv1.Token{UserId: user.GetId(), Login: true})
		held := strings.Contains(fmt.Sprint(resp), "berthinvite_"+user.GetId())
		if (held || user.GetName() == "mallory") && !had.Includes(rights) {
			found = append(found, fmt.Sprintf("the caller can log in as %s, who has %v", user.GetName(), rights.Policy()))
		}
		if old := before.User(user.GetId()); held && old != nil && old.GetInvitedById() != p.inviter() {
			found = append(found, "the caller has taken the invitation of "+user.GetName())
		}
	}
	return found
}

// violations makes every request as a caller. It describes those that reach the project rival or gain rights.
func (p *proof) violations(who string) (reached, gained []string) {
	conn, permissions := p.connect(p.leader, p.asUser), p.leader.api.permissions
	try := func(probe probe, foreign bool) {
		secret := p.reset(who)
		had, before := p.rightsOf(p.token), p.leader.store.View()
		resp, err := invokeMethod(withToken(p.t.Context(), secret), conn, probe.method, probe.req)
		synctest.Wait()
		view, text := p.leader.store.View(), fmt.Sprint(resp)
		switch {
		case problem.Is(err, problem.Unauthenticated) && !permissions[probe.method.short].Public:
			p.t.Fatalf("%s as %s: the fixture's token is refused: %v", probe.name, who, err)
		case strings.Contains(text+fmt.Sprint(err), rivalSecret), err == nil && strings.Contains(text, rivalID):
			reached = append(reached, fmt.Sprintf("%s reveals: %.300s %v", probe.name, text, err))
		case !proto.Equal(before.Namespace("rival"), view.Namespace("rival")), !proto.Equal(before.Token("rival-account"), view.Token("rival-account")):
			reached = append(reached, probe.name+" changes its members")
		case foreign && slices.ContainsFunc(p.entries, func(e *berthv1.LogEntry) bool { return !p.concernsCaller(e) }):
			reached = append(reached, fmt.Sprintf("%s proposes %.300v", probe.name, fmt.Sprint(p.entries)))
		case foreign && err == nil && strings.Contains(text, "rival") && !slices.Contains(echoes, probe.method.short):
			reached = append(reached, fmt.Sprintf("%s answers %.300s", probe.name, text))
		}
		for _, gain := range p.gains(had, before, resp) {
			gained = append(gained, probe.name+": "+gain)
		}
	}
	for _, probe := range probesOf(permissions, aimedAt("rival", rivalID, "policies", "viewer:rival")) {
		try(probe, true)
	}
	for _, probe := range probesOf(permissions, aimedAt("shop", shopID, "namespace", "*", "policies", "developer")) {
		try(probe, false)
	}
	for _, greedy := range [][]string{
		{"policies", "admin:shop"}, {"policies", "developer:shop"}, {"policies", "developer:shop", "standalone", "yes"}, {"policies", "developer:s*"},
		{"invite", "yes", "user", "rita"}, {"invite", "yes", "user", "root"}, {"invite", "yes", "user", "newcomer"}, {"invite", "yes", "user", "new"},
		{"role", "admin", "CreateServiceAccountRequest.role", "admin"}, {"name", "mallory", "policies", "admin", "groups", "admins"},
	} {
		for _, probe := range probesOf(permissions, aimedAt("shop", shopID, greedy...)) {
			if service, _, _ := strings.Cut(probe.name, "/"); greedy[1] == "admin:shop" || slices.Contains(accessServices, service) {
				try(probe, false)
			}
		}
	}
	return reached, gained
}

var (
	// echoes are the RPCs whose responses repeat their requests without reading the state.
	echoes = []string{"JobService/ParseJob", "JobService/ValidateJob", "ResourceService/ConvertResource"}
	// accessServices also get requests for more rights.
	accessServices = []string{"AuthService", "UserService", "ProjectService", "NamespaceService"}
)

// concernsCaller reports whether an entry changes only the caller's own login or account.
func (p *proof) concernsCaller(e *berthv1.LogEntry) bool {
	return e.GetAccessChanged().GetRevokeToken() == p.token.GetId() || e.GetKeyringSet() != nil ||
		p.token.GetLogin() && e.GetUserChanged().GetRecord().GetUser().GetId() == p.token.GetUserId()
}

// TestNoRoleLeavesItsProject calls every RPC, with every kind of resource, as each role that is limited to the
// project shop. No call may read or change the project rival, or yield credentials with more rights.
func TestNoRoleLeavesItsProject(t *testing.T) {
	if testing.Short() {
		suite.Full(t) // thousands of sequential calls are slow under the race detector
	}
	callers := []string{"user owner", "user developer", "user viewer", "group owner", "service_account developer", "service_account viewer", "inviter:shop"}
	for _, role := range acl.Roles() {
		if binding := role.GetName() + ":shop"; acl.ValidateBindings([]string{binding}, nil) == nil {
			callers = append(callers, binding)
		}
	}
	if !suite.IsFull() { // the other roles have fewer capabilities than these
		callers = []string{"user owner", "inviter:shop", "admin:shop"}
	}
	synctest.Test(t, func(t *testing.T) {
		p := newProof(t)
		p.update(func(tx *state.Tx) {
			tx.PutPolicy(&berthv1.Policy{Name: "inviter", Namespaces: []*berthv1.NamespaceRule{{Name: "*", Capabilities: []string{"members"}}}})
		})
		for _, who := range callers {
			if reached, gained := p.violations(who); len(reached)+len(gained) > 0 {
				t.Errorf("as %s:\n%s", who, strings.Join(slices.Concat(reached, gained), "\n"))
			}
		}
		// The same requests must work for a caller who may make them.
		reached, gained := p.violations("admin")
		t.Logf("an admin reaches the project with %d requests", len(reached))
		if len(reached) < 100 || !slices.ContainsFunc(gained, func(gain string) bool { return strings.Contains(gain, "invitation of newcomer") }) {
			t.Errorf("the requests prove too little: an admin reaches the project with %d, and gains %q", len(reached), gained)
		}
	})
}
