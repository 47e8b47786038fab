package packs

import (
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	opInstall   = "install"
	opUpgrade   = "upgrade"
	opRollback  = "rollback"
	opClone     = "clone"
	opStop      = "stop"
	opStart     = "start"
	opUninstall = "uninstall"

	defaultTimeout = 15 * time.Minute
	maxSource      = 500 // bytes
)

// operationFields lists the fields of a request that each operation uses, in addition to commonFields.
var operationFields = map[string]string{
	opInstall:   "catalogue files source auth_variable values value_files secrets timeout skip_hooks refresh_image ports addresses start_empty",
	opUpgrade:   "catalogue files source auth_variable values value_files secrets timeout skip_hooks refresh_image ports addresses start_empty unset revert_data replace_disks",
	opRollback:  "revision timeout skip_hooks revert_data replace_disks",
	opClone:     "from data values value_files unset secrets timeout skip_hooks",
	opStop:      "timeout",
	opStart:     "timeout start_empty",
	opUninstall: "data timeout",
}

const commonFields = "namespace name operation dry_run"

func checkRequest(q *berthv1.ChangePackRequest) (err error) {
	fields, ok := operationFields[q.GetOperation()]
	hasFiles := len(q.GetFiles()) > 0
	switch {
	case !ok:
		return problem.New(problem.Invalid, "operation", "unknown operation %.80q", q.GetOperation()).
			WithRemedy("use one of %s", strings.Join(slices.Sorted(maps.Keys(operationFields)), ", "))
	case hasFiles && q.GetCatalogue() != "", q.GetOperation() == opInstall && !hasFiles && q.GetCatalogue() == "":
		return problem.New(problem.Invalid, "catalogue", "set either catalogue or files")
	case q.GetSource() != "" && !hasFiles, len(q.GetSource()) > maxSource:
		return problem.New(problem.Invalid, "source", "source needs files, and can have at most %d bytes", maxSource)
	case q.GetTimeout().AsDuration() < 0:
		return problem.New(problem.Invalid, "timeout", "the timeout is negative")
	}
	q.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if name := string(f.Name()); !slices.Contains(strings.Fields(commonFields+" "+fields), name) {
			err = problem.New(problem.Invalid, name, "the operation %s does not use %s", q.GetOperation(), name)
		}
		return err == nil
	})
	return err
}

func timeoutOf(q *berthv1.ChangePackRequest) time.Duration {
	if q.GetTimeout() == nil {
		return defaultTimeout
	}
	return q.GetTimeout().AsDuration()
}
