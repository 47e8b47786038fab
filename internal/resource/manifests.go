package resource

import (
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Manifest is a kind that `berth apply` accepts, but that has its own table and service.
type Manifest struct {
	Name       string
	Spec       proto.Message
	Namespaced bool
	// Persistent is as in Info.
	Persistent bool
	// Columns are the titles of the kind's own columns in tables.
	Columns []string
}

// Manifests lists those kinds, except jobs, in the order in which they are written.
var Manifests = []Manifest{
	{Name: "namespace", Spec: &berthv1.NamespaceManifest{}},
	{Name: "policy", Spec: &berthv1.PolicyManifest{}},
	{Name: "scheduler", Spec: &berthv1.SchedulerManifest{}, Persistent: true},
	{Name: "machine", Spec: &berthv1.MachineManifest{}, Persistent: true},
	{Name: "reservation", Spec: &berthv1.ReservationManifest{}},
	{Name: "var", Spec: &berthv1.VariableManifest{}, Namespaced: true, Persistent: true}, // a block named "variable" declares an input of the file
	{Name: "volume", Spec: &berthv1.VolumeManifest{}, Namespaced: true, Persistent: true},
	{Name: "installation", Spec: &berthv1.InstallationManifest{}, Namespaced: true, Columns: []string{"pack", "version"}},
}
