package apply

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestWarningsAboutUnknownNames(t *testing.T) {
	node := &berthv1.Node{Pool: "render", Meta: map[string]string{"rack": "r1"}, Conditions: []*berthv1.NodeCondition{{Type: "raid-stuck"}}}
	rule := func(conditions ...string) proto.Message {
		return &berthv1.Remediation{Rules: []*berthv1.RemediationRule{{Conditions: conditions}}}
	}
	constraint := func(attribute, operator string) proto.Message {
		return &berthv1.Remediation{Constraints: []*berthv1.Constraint{{Attribute: attribute, Operator: operator}}}
	}
	for _, c := range []struct {
		name string
		spec proto.Message
		err  error
		want string
	}{
		{name: "render", spec: &berthv1.NodePoolPolicy{}},
		{name: "rendre", spec: &berthv1.NodePoolPolicy{}, want: `did you mean "render"?`},
		{name: "unreadable", spec: &berthv1.NodePoolPolicy{}, err: errors.New("denied")},
		{name: "all pools", spec: &berthv1.RebalancePolicy{Pool: "all"}},
		{name: "empty pool", spec: &berthv1.RebalancePolicy{Pool: "gpu"}, want: `no node is in the pool "gpu"`},
		{name: "known conditions", spec: rule("kernel-oops", "node-silent", "raid-stuck")},
		{name: "misspelled condition", spec: rule("kernel-ops"), want: `did you mean "kernel-oops"?`},
		{name: "own condition", spec: rule("fan-failed"), want: "an agent's configuration"},
		{name: "known attribute", spec: constraint("meta.rack", "!=")},
		{name: "absent attribute", spec: constraint("meta.spare", "not_set")},
		{name: "misspelled attribute", spec: constraint("meta.rakc", "!="), want: `no node has the attribute "meta.rakc"`},
	} {
		names := namesIn(&Change{ID: ID{Name: c.name}, spec: c.spec})
		got := strings.Join(names.warnings(func(yield func(*berthv1.Node, error) bool) { yield(node, c.err) }), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
