package resource

import (
	"strconv"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ApplySet is the inventory of a named set. Listing an object grants no access to it.
var ApplySet = &Kind[*berthv1.ApplySet]{
	Info: Info{
		Name: "apply_set", Description: "The objects that berth apply has written under one name.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "submit",
	},
	Example: &berthv1.ApplySet{Members: []string{"job/default/web"}},
	Validate: func(s *berthv1.ApplySet) error {
		for _, member := range s.GetMembers() {
			if strings.Count(member, "/") < 2 {
				return problem.New(problem.Invalid, "members", "invalid member %.80q", member).WithRemedy(`use "KIND/NAMESPACE/NAME"`)
			}
		}
		return nil
	},
	Columns: []Column[*berthv1.ApplySet]{{"members", func(s *berthv1.ApplySet) string { return strconv.Itoa(len(s.GetMembers())) }}},
}
