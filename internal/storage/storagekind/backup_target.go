package storagekind

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// DefaultTarget is the target of a backup block that names none.
	DefaultTarget = "default"
	// ProjectTarget stands for the target of the namespace's policy in a volume's backup block.
	ProjectTarget = "project"
)

// OnlyOptsOut reports whether a backup block, which may be nil, has neither a schedule nor a target. It is valid in
// a cluster without targets.
func OnlyOptsOut(p *berthv1.BackupPolicy) bool {
	return p != nil && p.GetSchedule() == "" && cmp.Or(p.GetTarget(), DefaultTarget) == DefaultTarget
}

// TargetRefs returns the target that a backup block, which may be nil, needs.
func TargetRefs(p *berthv1.BackupPolicy) []resource.Ref {
	if p == nil || OnlyOptsOut(p) {
		return nil
	}
	return resource.RefsTo("backup_target", cmp.Or(p.GetTarget(), DefaultTarget))
}

// BackupTarget is the kind "backup_target".
var BackupTarget = &resource.Kind[*berthv1.BackupTarget]{
	Info: resource.Info{
		Name: "backup_target", Description: "A place for backups.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", PrivateStatus: true,
		Health: func(r *berthv1.Resource) resource.Health { return resource.Health{Failed: !r.GetStatus().GetReady()} },
		Trusts: []string{"credentials/", "namespaces"},
	},
	Example:  &berthv1.BackupTarget{Location: "/mnt/backups", Credentials: "default/backups"},
	Validate: validateTarget,
	Variables: func(t *berthv1.BackupTarget) []resource.Variable {
		v := resource.VariableAt(t.GetCredentials())
		v.Key = "password"
		return []resource.Variable{v}
	},
	Columns: []resource.Column[*berthv1.BackupTarget]{{Title: "location", Value: (*berthv1.BackupTarget).GetLocation}},
	Details: []resource.Detail{{Title: "verified", Field: "verify_time"}},
}

var s3Location = resource.Pattern(`^s3:https?://` + resource.HostPattern + resource.PortPattern + `/[a-z0-9][a-z0-9.-]{1,62}(/[A-Za-z0-9._-]{1,128})*/?$`)

func validateTarget(t *berthv1.BackupTarget) error {
	var err error
	switch location := t.GetLocation(); {
	case strings.HasPrefix(location, "/"):
		err = checkDirectory("location", location)
	case strings.Contains(location, "@"): // the error must not repeat a password
		err = problem.New(problem.Invalid, "location", "the location contains credentials").WithRemedy("put them in the variable that credentials names")
	default:
		err = resource.MatchAll("location", s3Location, "s3:https://s3.example.com/bucket/berth", location)
	}
	return cmp.Or(err, resource.MatchAll("credentials", resource.ObjectRef, "default/backups", t.GetCredentials()), resource.MatchAll("namespaces", resource.TrustedNamespace, "default", t.GetNamespaces()...))
}
