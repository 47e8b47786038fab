package fleetkind

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The values of MaintenanceStatus.State.
const (
	MaintenanceRunning    = "running"
	MaintenancePaused     = "paused"
	MaintenanceFailed     = "failed"
	MaintenanceCancelling = "cancelling"
	MaintenanceCancelled  = "cancelled"
	MaintenanceComplete   = "complete"
)

const (
	maintenanceKind    = "maintenance"
	maxMaintainedNames = 1000
	maxStepTimeout     = 7 * 24 * time.Hour
)

// Maintenance is the kind "maintenance".
var Maintenance = &resource.Kind[*berthv1.Maintenance]{
	Info: resource.Info{
		Name: maintenanceKind, Description: "A run that drains, updates, reboots and verifies nodes, rack by rack.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{maintenanceKind}, OneTime: true,
		Trusts: []string{"job/", "verify_job/"},
	},
	Example:  &berthv1.Maintenance{Pool: "web", Job: "default/patch", Reboot: true},
	Validate: validateMaintenance,
	Admit:    admitMaintenance,
	Needs: func(s *berthv1.Maintenance) []resource.Need {
		if s.GetJob()+s.GetVerifyJob() == "" {
			return []resource.Need{{Capability: "node-write", Field: "nodes"}}
		}
		return []resource.Need{{Capability: "node-write", Field: "nodes"}, {Capability: "lifecycle", Field: "job"}} // in every namespace
	},
	Details: []resource.Detail{{Title: "phase", Field: "state"}, {Title: "nodes", Field: "progress"}, {Title: "rack", Field: "rack"}},
}

// MaintenanceStatus returns the progress of a maintenance, which may be nil.
func MaintenanceStatus(r *berthv1.Resource) *berthv1.MaintenanceStatus {
	status := resource.Details(r, &berthv1.MaintenanceStatus{})
	if s := r.GetStatus(); s != nil && !s.GetReady() { // also after a panic of the controller
		status.State, status.Reason = MaintenanceFailed, s.GetReason()
	}
	return status
}

var (
	anyNodeName = resource.Pattern(`^\S{1,253}$`)
	jobRef      = resource.Pattern(`^` + tenancy.NamePattern + `/[^\s/]{1,128}$`)
)

func validateMaintenance(s *berthv1.Maintenance) error {
	if s.GetJob()+s.GetVerifyJob() == "" && !s.GetReboot() && !s.GetCheck() {
		return resource.Invalid("job", "the maintenance would only drain its nodes").WithRemedy("set job, verify_job, reboot or check")
	}
	for _, f := range [][2]string{{"job", s.GetJob()}, {"verify_job", s.GetVerifyJob()}} {
		if f[1] != "" && !jobRef.MatchString(f[1]) {
			return resource.Invalid(f[0], "invalid job %.80q", f[1]).WithRemedy(`use NAMESPACE/NAME, such as "default/patch"`)
		}
	}
	for i, c := range s.GetConstraints() {
		if err := checkNodeConstraint(fmt.Sprintf("constraints[%d]", i), c); err != nil {
			return err
		}
	}
	if s.GetStableFor().AsDuration() >= s.GetRebootTimeout().AsDuration() && s.GetRebootTimeout() != nil {
		return resource.Invalid("stable_for", "no node could be verified within reboot_timeout").WithRemedy("make stable_for shorter than reboot_timeout")
	}
	return cmp.Or(checkNodeNames("nodes", s.GetNodes()), checkNodeNames("skip", s.GetSkip()), resource.CheckLength("constraints", len(s.GetConstraints()), 16),
		resource.CheckPeriod("drain_timeout", s.GetDrainTimeout(), time.Second, maxStepTimeout), resource.CheckPeriod("job_timeout", s.GetJobTimeout(), time.Second, maxStepTimeout),
		resource.CheckPeriod("reboot_timeout", s.GetRebootTimeout(), time.Second, maxStepTimeout), resource.CheckPeriod("stable_for", s.GetStableFor(), 0, maxStepTimeout))
}

func checkNodeNames(field string, names []string) error {
	return resource.CheckList(field, names, maxMaintainedNames, "use the names that berth node list shows", func(name string) error {
		if !anyNodeName.MatchString(name) {
			return fmt.Errorf("invalid node name %.80q", name)
		}
		return nil
	})
}

// admitMaintenance refuses changes that can no longer take effect.
func admitMaintenance(a resource.Admission, s *berthv1.Maintenance) error {
	stored := a.Resource(a.Ref)
	if stored == nil {
		return nil
	}
	old, status := &berthv1.Maintenance{}, MaintenanceStatus(stored)
	resource.DecodeStored(stored.GetSpec(), old)
	name := a.Ref.GetName()
	again := fmt.Sprintf("delete it with berth delete maintenance %s, or use another name", name)
	settings := proto.CloneOf(s)
	settings.Paused, settings.Skip, settings.Retry = old.GetPaused(), old.GetSkip(), old.GetRetry()
	settings.Job, settings.VerifyJob = asStored(s.GetJob(), old.GetJob()), asStored(s.GetVerifyJob(), old.GetVerifyJob())
	sameNodes := slices.Equal(old.GetNodes(), s.GetNodes()) && old.GetPool() == s.GetPool() &&
		slices.EqualFunc(old.GetConstraints(), s.GetConstraints(), func(x, y *berthv1.Constraint) bool { return proto.Equal(x, y) })
	switch {
	case old.GetCancelled() && !s.GetCancelled():
		return resource.Conflict("cancelled", "maintenance %q was cancelled", name).WithRemedy("%s", again)
	case status.GetEndTime() != nil && !proto.Equal(settings, old):
		return resource.Conflict("spec", "maintenance %q is %s, and runs only once", name, status.GetState()).WithRemedy("%s", again)
	case status.GetLastNode() != "" && !sameNodes:
		return resource.Conflict("nodes", "maintenance %q has started, so its selection of nodes cannot change", name).WithRemedy("list nodes in skip, or %s", again)
	}
	return nil
}

// asStored returns stored if it is ref after the deletion of ref's namespace, and otherwise ref.
// The file of a finished maintenance thus still applies.
func asStored(ref, stored string) string {
	if namespace, _ := SplitJob(ref); ref != "" && tenancy.RetireRef(ref, namespace) == stored {
		return stored
	}
	return ref
}

// SplitJob returns the namespace and the name in a maintenance's reference to a job.
func SplitJob(ref string) (namespace, name string) {
	namespace, name, _ = strings.Cut(ref, "/")
	return namespace, name
}
