package api

import (
	"os"
	"regexp"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
)

// curlLine matches a call in docs/develop/external-schedulers.md, and its request body.
var curlLine = regexp.MustCompile(`(?s)\$ curl -sN? "?\$api(/scheduler/[a-z]+)(\?[a-z=0-9]+)?"?(?: -d '([^']*)')?`)

// TestSchedulerDocs checks docs/develop/external-schedulers.md against the API. Its paths must be served
// and its request bodies must parse. It must cover every RPC of the service, and its tables must
// list every reason.
func TestSchedulerDocs(t *testing.T) {
	data, err := os.ReadFile("../../../../docs/develop/external-schedulers.md")
	if err != nil {
		t.Fatal(err)
	}
	text := string(data)
	byPath := map[string]*method{}
	for _, m := range methods() {
		if strings.HasPrefix(m.short, "SchedulerService/") {
			byPath[m.route.Path] = m
		}
	}
	topics := map[string]bool{}
	for _, call := range curlLine.FindAllStringSubmatch(text, -1) {
		path, body := "/v1"+call[1], call[3]
		m := byPath[path]
		if m == nil {
			t.Errorf("%s is not served", path)
			continue
		}
		topics[path] = true
		if (body != "") != (m.route.Verb == "POST") {
			t.Errorf("%s takes a %s", path, m.route.Verb)
		}
		if body != "" {
			if err := gateway.Unmarshal([]byte(body), m.in.New().Interface()); err != nil {
				t.Errorf("%s cannot parse %s: %v", path, body, err)
			}
		}
	}
	for path := range byPath {
		if !topics[path] {
			t.Errorf("%s is not documented", path)
		}
	}
	for _, names := range []map[string]int32{berthv1.PlanConflict_Reason_value, berthv1.WantedInstances_Reason_value} {
		for name := range names {
			if !strings.Contains(text, "| `"+name+"` |") {
				t.Errorf("no table describes %s", name)
			}
		}
	}
}
