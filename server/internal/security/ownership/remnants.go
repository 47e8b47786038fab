package ownership

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// report collects the remnants of a namespace.
type report struct {
	view      *state.View
	namespace string
	remnants  []*berthv1.NamespaceRemnant
}

// Remnants lists what outlives a namespace. view and the recycle bin are from before the deletion.
// Only callers that may list tokens get their names; the others get their number.
func Remnants(view *state.View, namespace string, groups Groups, bin []*berthv1.RetainedDisk, nameTokens bool) []*berthv1.NamespaceRemnant {
	r, release := &report{view: view, namespace: namespace}, ReleaseOf(view, namespace, time.Now())
	if r.tokens(release); !nameTokens {
		r.countTokens()
	}
	r.grants(release, groups)
	r.data(release, bin)
	return r.remnants
}

func (r *report) add(kind, name, id, effect, command string) {
	r.remnants = append(r.remnants, &berthv1.NamespaceRemnant{Kind: kind, Name: name, Id: id, Effect: effect, Command: command})
}

func (r *report) tokens(release Release) {
	for _, t := range release.Tokens {
		effect, command := "lost its access to the namespace", "berth token revoke "+t.GetId()
		if t.GetRevokeTime() != nil {
			effect, command = "revoked", ""
		}
		r.add("token", t.GetName(), t.GetId(), effect, command)
	}
	for t := range r.view.Tokens("") {
		if prefix := acl.ForToken(t, r.view.Policy).PrefixOf(r.namespace); prefix != "" && t.ActiveAt(time.Now()) {
			r.add("token", t.GetName(), t.GetId(), fmt.Sprintf("keeps its access to %s, which includes a new namespace of this name", prefix), "berth token revoke "+t.GetId())
		}
	}
}

// countTokens replaces the tokens with one remnant per effect.
func (r *report) countTokens() {
	tokens, counts := r.remnants, map[string]int{}
	for _, t := range tokens {
		counts[t.GetEffect()]++
	}
	r.remnants = nil
	for _, t := range tokens {
		if n := counts[t.GetEffect()]; n > 0 {
			r.add("token", fmt.Sprintf("(%d hidden)", n), "", t.GetEffect(), "")
			delete(counts, t.GetEffect())
		}
	}
}

func (r *report) grants(release Release, groups Groups) {
	renamed := "now names " + tenancy.Retired(r.namespace) + ", which matches no namespace"
	for _, p := range release.Policies {
		r.add("policy", p.GetName(), "", renamed, "berth policy status "+p.GetName())
	}
	for _, u := range release.Users {
		r.add("user", u.GetName(), "", "lost the roles in the namespace", "berth user status "+u.GetName())
	}
	for _, group := range groups.Naming(r.view, r.namespace) {
		r.add("oidc_group", group, "", "lost its roles in the namespace", fmt.Sprintf("berth namespace allow-group %s %q", r.namespace, group))
	}
	for _, reservation := range release.Reservations {
		r.add("reservation", reservation.GetName(), "", renamed, "berth reservation delete "+reservation.GetName())
	}
	for _, res := range release.Resources {
		name, flag := res.GetName(), ""
		if res.GetNamespace() != "" {
			name, flag = res.GetNamespace()+"/"+name, "-n "+res.GetNamespace()+" "
		}
		r.add(res.GetKind(), name, "", renamed, "berth describe "+flag+res.GetKind()+" "+res.GetName())
	}
}

func (r *report) data(release Release, bin []*berthv1.RetainedDisk) {
	for _, m := range release.Machines {
		r.add("machine", m.GetName(), "", "keeps its data, which no job can use", "berth machine clean "+m.GetName())
	}
	for _, d := range bin {
		if d.GetNamespace() != r.namespace {
			continue
		}
		until := "it is deleted"
		if d.GetExpireTime() != nil {
			until = d.GetExpireTime().AsTime().Format(time.RFC3339)
		}
		effect := fmt.Sprintf("kept on node %s until %s, for operators only", d.GetNodeName(), until)
		r.add("disk", strings.TrimSpace(d.Instance()+" "+d.GetDisk()), d.GetId(), effect, "berth recycle delete "+d.GetId())
	}
	for target := range r.view.Resources(storagekind.BackupTarget.Name, "") {
		if allowed := storagekind.BackupTarget.Spec(target).GetNamespaces(); len(allowed) == 0 || slices.Contains(allowed, r.namespace) {
			r.add("backups", target.GetName(), "", "any at this target are kept, for operators only", "berth backup list -A -target "+target.GetName())
		}
	}
}
