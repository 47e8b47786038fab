package fleetkind

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestValidateRemediation(t *testing.T) {
	rule := func(steps string) string { return `rules {conditions: "a" ` + steps + `}` }
	drain := rule(`steps {action: "drain"}`)
	for _, c := range [][2]string{
		{drain, "<nil>"},
		{"", "no rule"},
		{rule(""), "no step"},
		{drain + drain, "listed twice"},
		{drain + "after {seconds: -1}", "is not between"},
		{drain + `constraints {attribute: "a" operator: "matches" value: "("}`, "missing closing"},
		{drain + `constraints {operator: "distinct_hosts"}`, "applies to instances"},
		{rule(`steps {action: "reinstall"}`), "erases"},
		{rule(`steps {action: "reinstall"}`) + "allow_wipe: true", "<nil>"},
		{rule(`steps {action: "quarantine"} steps {action: "drain"}`), "after quarantine"},
		{rule(`steps {action: "restart"}`), "component"},
		{rule(`steps {action: "restart" component: "a; b"}`), "component"},
		{rule(`steps {action: "reboot" force: true}`), "only to the step drain"},
		{rule(`steps {action: "webhook" url: "file:///a"}`), "url"},
		{rule(`steps {action: "webhook" url: "https://u:p@example.com"}`), "contains credentials"},
		{rule(`steps {action: "webhook" url: "https://example.com/a" credentials: "default/a"}`), "<nil>"},
	} {
		spec := &berthv1.Remediation{}
		if err := prototext.Unmarshal([]byte(c[0]), spec); err != nil {
			t.Fatal(err)
		}
		if err := validateRemediation(spec); !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("%s: got %v, want %q", c[0], err, c[1])
		}
	}
}
