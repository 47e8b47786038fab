package resource

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CheckEmptyLists refuses an empty list that reads as "allow none", but is stored as unset and so
// allows everything. fields are the lists that the user set to empty, such as "ingress[0].from".
func CheckEmptyLists(spec proto.Message, fields []string) error {
	for _, field := range fields {
		switch spec.(type) {
		case *berthv1.Limits:
			return problem.New(problem.Invalid, field, "%s is empty, which would set no limit", field).WithRemedy(`omit it, or use ["none"] to allow nothing`)
		case *berthv1.ProjectTemplate:
			block, _, _ := strings.Cut(field, ".")
			inner := map[string]proto.Message{"limits": &berthv1.Limits{}, "security_group": &berthv1.SecurityGroup{}, "securityGroup": &berthv1.SecurityGroup{}}[block]
			if err := CheckEmptyLists(inner, []string{field}); err != nil {
				return err
			}
		case *berthv1.Sidecar, *berthv1.AdmissionWebhook:
			if slices.Contains([]string{"namespaces", "jobs", "types", "drivers", "operations"}, field) {
				return problem.New(problem.Invalid, field, "%s is empty, which would select all", field).WithRemedy("omit it to select all")
			}
		case *berthv1.Notification:
			if field == "jobs" {
				return problem.New(problem.Invalid, field, "%s is empty, which would select all", field).WithRemedy("omit it to select all")
			}
		case *berthv1.SecurityGroup:
			if all := map[string]string{".ports": "ports", ".from": "sources", ".to": "destinations"}[path.Ext(field)]; all != "" {
				return problem.New(problem.Invalid, field, "%s is empty, which would allow all %s", field, all).WithRemedy("remove the rule, or omit the list to allow all")
			}
		}
	}
	return nil
}

// EmptyLists returns the fields that the JSON form of a spec sets to an empty list.
func EmptyLists(s *structpb.Struct) (fields []string) {
	for _, name := range slices.Sorted(maps.Keys(s.GetFields())) {
		value := s.GetFields()[name]
		if list := value.GetListValue(); list != nil && len(list.GetValues()) == 0 {
			fields = append(fields, name)
		}
		for _, field := range EmptyLists(value.GetStructValue()) {
			fields = append(fields, name+"."+field)
		}
		for i, element := range value.GetListValue().GetValues() {
			for _, field := range EmptyLists(element.GetStructValue()) {
				fields = append(fields, fmt.Sprintf("%s[%d].%s", name, i, field))
			}
		}
	}
	return fields
}
