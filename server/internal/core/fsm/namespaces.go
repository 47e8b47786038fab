package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/security/ownership"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func (a *applier) setNamespace(ns *berthv1.Namespace) error {
	if ns.GetName() == "" {
		return problem.New(problem.Invalid, "name", "the namespace has no name")
	}
	a.putNamespace(a.withServerFields(ns, ns.GetName()))
	return nil
}

// withServerFields returns a copy of a namespace's settings with the fields that clients cannot set.
func (a *applier) withServerFields(settings *berthv1.Namespace, name string) *berthv1.Namespace {
	stored := a.Namespace(name)
	return cloneWith(settings, func(n *berthv1.Namespace) {
		n.Name, n.Id, n.CreateRevision, n.DefaultQuota = name, stored.GetId(), stored.GetCreateRevision(), stored.GetDefaultQuota()
		if n.ImexChannel = nil; stored != nil {
			n.ImexChannel = stored.ImexChannel
		}
		if n.Members, n.Template = stored.GetMembers(), stored.GetTemplate(); stored == nil {
			n.Id, n.CreateRevision = a.newNamespaceID(name), a.Revision()
		} else {
			n.Scratch = stored.GetScratch()
		}
	})
}

// newNamespaceID derives an ID from the log entry. The entry's time is part of it, because a
// snapshot restore repeats revisions.
func (a *applier) newNamespaceID(name string) string {
	if a.FeatureLevel() < tenancy.Level || name == DefaultNamespace {
		return ""
	}
	return uuid.NewSHA1(uuid.Nil, fmt.Appendf(nil, "%s %d %d", a.ClusterID(), a.Revision(), a.Time().UnixNano())).String()
}

func (a *applier) setDefaultQuota(cmd *berthv1.DefaultQuotaSet) error {
	stored := a.Namespace(cmd.GetNamespace())
	if stored == nil {
		return problem.New(problem.NotFound, "namespace", "namespace %q not found", cmd.GetNamespace())
	}
	a.putNamespace(cloneWith(stored, func(n *berthv1.Namespace) { n.DefaultQuota = cmd.GetQuota() }))
	return nil
}

// putNamespace takes ownership of ns, stores it and applies its quota.
func (a *applier) putNamespace(ns *berthv1.Namespace) {
	ns.ModifyRevision = a.Revision()
	a.PutNamespace(ns)
	a.grants.quotas.Open(ns.GetName(), ns.EffectiveQuota(), a.grants.heldIn(a, ns.GetName()))
	a.grants.quotas.SetBorrowing(ns.GetName(), ns.GetBorrow())
}

func (a *applier) deleteNamespace(cmd *berthv1.NamespaceDeleted) error {
	if cmd.GetName() == DefaultNamespace {
		return problem.New(problem.Invalid, "namespace", "the namespace %q cannot be deleted", DefaultNamespace)
	}
	if a.Namespace(cmd.GetName()) == nil {
		return problem.New(problem.NotFound, "namespace", "namespace %q not found", cmd.GetName())
	}
	if err := a.checkNamespaceEmpty(cmd.GetName(), nil); err != nil {
		return err
	}
	settings, _ := a.namespaceSettings(cmd.GetName(), nil) // checked above
	for _, r := range settings {
		a.DeleteResource(r)
	}
	a.deleteLeftoverBlobs(cmd.GetName())
	if a.FeatureLevel() >= tenancy.Level {
		a.deleteLeftovers(cmd.GetName())
		a.retireName(cmd)
	}
	a.DeleteNamespace(cmd.GetName())
	a.grants.quotas.Open(cmd.GetName(), nil, nil)
	return nil
}

// checkNamespaceEmpty returns an error if a namespace has anything that prevents its deletion, other than
// the resources in except.
func (a *applier) checkNamespaceEmpty(name string, except []*berthv1.Resource) error {
	for job := range a.Jobs(name, "") {
		if err := resourcerules.CheckUnowned(job); err != nil && !job.GetPurge() {
			return problem.New(problem.Conflict, "namespace "+name, "the namespace still has %s", job.GetOwner()).WithRemedy("%s", problem.From(err).Advice())
		}
		return problem.New(problem.Conflict, "namespace "+name, "the namespace still has jobs, including %q", job.GetName()).
			WithRemedy("run berth job stop -purge -namespace %s %s", name, job.GetName())
	}
	for v := range a.Variables(name, "") {
		if berthv1.IsGeneratedVariable(v.GetName()) {
			continue // its resource is reported below
		}
		if _, err := a.namespaceSettings(name, except); err != nil {
			return err // the resource may use or maintain the variable
		}
		return problem.New(problem.Conflict, "namespace "+name, "the namespace still has variables, including %q", v.GetName()).
			WithRemedy("run berth var delete -namespace %s %s", name, v.GetName())
	}
	var recycled error // last, because a client may then destroy these directories
	for v := range a.Volumes(name) {
		if volumerules.InstanceOf(v) != nil {
			continue // see deleteLeftovers
		}
		if vm := volumerules.DeletedVMOf(a, v); vm != nil {
			return problem.New(problem.Conflict, "namespace "+name, "the namespace still has VM %q in the recycle bin", vm.Resource.GetName()).
				WithRemedy("run berth recycle delete -namespace %s %s", name, vm.ID())
		}
		if !volumerules.Deleted(v) {
			return problem.New(problem.Conflict, "namespace "+name, "the namespace still has volume %q", v.GetName()).
				WithRemedy("run berth volume delete -namespace %s %s", name, v.GetName())
		}
		refusal := problem.New(problem.Conflict, "namespace "+name, "the namespace still has volume %q in the recycle bin", volumerules.Name(v)).
			WithRemedy("run berth recycle delete -namespace %s %s", name, v.GetState().GetId())
		if !volumerules.IsDirectory(v) || a.Node(v.GetNodeId()).Silent() {
			return refusal
		}
		refusal.Field, recycled = storagekind.RecycledDirectoriesField, refusal
	}
	_, err := a.namespaceSettings(name, except)
	return cmp.Or(a.checkNoImages(name), err, recycled)
}

// deleteLeftovers deletes the records of a namespace that do not prevent its deletion.
func (a *applier) deleteLeftovers(namespace string) {
	for _, v := range slices.Collect(a.Volumes(namespace)) { // the disks of purged jobs are kept for operators
		a.DeleteVolume(v)
		retired := volumerules.Retire(v, a.Time())
		retired.ModifyRevision = a.Revision()
		a.PutVolume(retired)
	}
	for _, v := range slices.Collect(a.Variables(namespace, "")) {
		a.DeleteVariable(namespace, v.GetName())
	}
	for _, i := range slices.Collect(a.ImagesIn(namespace)) {
		a.DeleteImageIn(namespace, i.GetName(), i.GetDigest())
	}
	for _, eval := range slices.Collect(a.Evaluations("")) {
		if eval.GetNamespace() == namespace {
			a.DeleteEvaluation(eval.GetId())
		}
	}
}

// retireName revokes every grant to the name of a namespace, and records its deletion.
func (a *applier) retireName(cmd *berthv1.NamespaceDeleted) {
	release := ownership.ReleaseOf(a, cmd.GetName(), a.Time())
	for _, t := range release.Tokens {
		t.ModifyRevision = a.Revision()
		a.PutToken(t)
	}
	for _, u := range release.Users {
		u.ModifyRevision = a.Revision()
		a.PutUser(&berthv1.UserRecord{User: u, Secrets: a.UserRecord(u.GetId()).GetSecrets()})
	}
	for _, p := range release.Policies {
		p.ModifyRevision = a.Revision()
		a.PutPolicy(p)
	}
	for _, r := range release.Reservations {
		r.ModifyRevision = a.Revision()
		a.PutReservation(r)
	}
	for _, m := range release.Machines {
		m.ModifyRevision = a.Revision()
		a.PutMachine(m)
	}
	for _, r := range release.Resources {
		r.Generation, r.SpecRevision, r.ModifyRevision = r.GetGeneration()+1, a.Revision(), a.Revision()
		a.acceptSpec(r)
		a.PutResource(r)
	}
	groups := slices.Concat(a.DeletedNamespace(cmd.GetName()).GetOidcGroups(), cmd.GetOidcGroups())
	slices.Sort(groups)
	a.PutDeletedNamespace(&berthv1.DeletedNamespace{Name: cmd.GetName(), DeleteTime: a.timestamp, OidcGroups: slices.Compact(groups)})
}

// allowGroup lets an OIDC group's roles apply to the successor of a deleted namespace.
func (a *applier) allowGroup(cmd *berthv1.AllowGroupRequest) error {
	deleted := a.DeletedNamespace(cmd.GetName())
	i := slices.Index(deleted.GetOidcGroups(), cmd.GetGroup())
	if i < 0 {
		return problem.New(problem.NotFound, "group", "group %.80q has lost no roles in namespace %.80q", cmd.GetGroup(), cmd.GetName()).
			WithRemedy("check both names; auth.oidc.groups in the servers' configuration maps groups to roles")
	}
	a.PutDeletedNamespace(cloneWith(deleted, func(d *berthv1.DeletedNamespace) { d.OidcGroups = slices.Delete(d.OidcGroups, i, i+1) }))
	return nil
}
