package resource

import (
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Manifest is a kind that `berth apply` accepts, but that has its own table and service.
type Manifest struct {
	Name       string
	Spec       proto.Message
	Namespaced bool
	// Write and Persistent are as in Info.
	Write      string
	Persistent bool
	// Columns are the titles of the kind's own columns in tables.
	Columns []string
}

// Manifests lists those kinds, except jobs, in the order in which they are written.
var Manifests = []Manifest{
	{Name: "namespace", Write: "cluster-write", Spec: &berthv1.NamespaceManifest{}},
	{Name: "policy", Write: "admin", Spec: &berthv1.PolicyManifest{}},
	{Name: "scheduler", Write: "cluster-write", Spec: &berthv1.SchedulerManifest{}, Persistent: true},
	{Name: "machine", Write: "admin", Spec: &berthv1.MachineManifest{}, Persistent: true},
	{Name: "reservation", Write: "cluster-write", Spec: &berthv1.ReservationManifest{}},
	{Name: "var", Write: "secret-write", Spec: &berthv1.VariableManifest{}, Namespaced: true, Persistent: true}, // a block named "variable" declares an input of the file
	{Name: "volume", Write: "storage", Spec: &berthv1.VolumeManifest{}, Namespaced: true, Persistent: true},
	{Name: "installation", Write: "submit", Spec: &berthv1.InstallationManifest{}, Namespaced: true, Columns: []string{"pack", "version"}},
}

// WriteCapability returns the capability that writes and deletes objects of any kind that `berth apply` accepts.
func WriteCapability(kind string) string {
	if def := Lookup(kind); def != nil {
		return def.About().Write
	}
	if i := slices.IndexFunc(Manifests, func(m Manifest) bool { return m.Name == kind }); i >= 0 {
		return Manifests[i].Write
	}
	if kind == "job" {
		return "submit"
	}
	return "admin"
}
