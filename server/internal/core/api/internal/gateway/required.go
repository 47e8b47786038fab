package gateway

import (
	"encoding/json"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkRequired rejects a JSON body that omits a field whose zero value is destructive.
// These fields have no presence in protobuf, so only the JSON text can tell omitted from zero.
func checkRequired(data []byte, request any) error {
	var field, example string
	switch request.(type) {
	case *berthv1.ScaleJobRequest:
		field, example = "count", "3"
	case *berthv1.SetAllocHealthRequest:
		field, example = "healthy", "true"
	case *berthv1.PartitionDeviceRequest:
		field, example = "profiles", `["1g.10gb"]`
	case *berthv1.SetNodeEligibilityRequest:
		field, example = "eligibility", `"eligible"`
	default:
		return nil
	}
	var fields map[string]any
	if json.Unmarshal(data, &fields) == nil && fields[field] != nil {
		return nil
	}
	return problem.New(problem.Invalid, field, "%s is missing", field).WithRemedy("send a body such as {%q: %s}", field, example)
}
