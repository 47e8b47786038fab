package resource

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BackupTarget is the kind "backup_target".
var BackupTarget = &Kind[*berthv1.BackupTarget]{
	Info: Info{
		Name: "backup_target", Description: "A place for backups.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", PrivateStatus: true,
		Health: func(r *berthv1.Resource) Health { return Health{Failed: !r.GetStatus().GetReady()} },
		Trusts: []string{"credentials/", "namespaces"},
	},
	Example:  &berthv1.BackupTarget{Location: "/mnt/backups", Credentials: "default/backups"},
	Validate: validateTarget,
	Variables: func(t *berthv1.BackupTarget) []Variable {
		v := variableAt(t.GetCredentials())
		v.Key = "password"
		return []Variable{v}
	},
	Columns: []Column[*berthv1.BackupTarget]{{"location", (*berthv1.BackupTarget).GetLocation}},
	Details: []Detail{{"verified", "verify_time"}},
}

var s3Location = lazyregexp.New(`^s3:https?://` + hostPattern + portPattern + `/[a-z0-9][a-z0-9.-]{1,62}(/[A-Za-z0-9._-]{1,128})*/?$`)

func validateTarget(t *berthv1.BackupTarget) error {
	var err error
	switch location := t.GetLocation(); {
	case strings.HasPrefix(location, "/"):
		err = checkDirectory("location", location)
	case strings.Contains(location, "@"): // the error must not repeat a password
		err = problem.New(problem.Invalid, "location", "the location contains credentials").WithRemedy("put them in the variable that credentials names")
	default:
		err = matchAll("location", s3Location, "s3:https://s3.example.com/bucket/berth", location)
	}
	return cmp.Or(err, matchAll("credentials", objectRef, "default/backups", t.GetCredentials()), matchAll("namespaces", trustedNamespace, "default", t.GetNamespaces()...))
}
