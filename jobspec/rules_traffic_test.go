package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestTrafficRules(t *testing.T) {
	const spec = `job "j" {
  update {
    canary = %q
    traffic {
      %s
    }
  }
  group "g" {
    task "t" {
      driver = "exec"
      config { command = "true" }
    }
  }
}`
	for _, c := range []struct{ canary, traffic, want string }{
		{"1", "steps = [5, 100]", ""},
		{"0%", "steps = [5]", "needs canaries"},
		{"1", "steps = [50, 50]", "increasing percentages"},
		{"1", "steps = [5, 101]", "increasing percentages"},
		{"1", "steps = [100]", "no stable instance"},
		{"1", "steps = [5]\ninterval = \"2h\"", "between 1s and 1h"},
		{"1", "steps = [5]\nmax_latency_ratio = 0.2", "between 1 and 1000"},
		{"1", "steps = [5]\nmax_error_increase = -1", "percentage points"},
	} {
		_, err := Parse(fmt.Appendf(nil, spec, c.canary, c.traffic), Options{Filename: "j.hcl"})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.traffic, err, c.want)
		}
	}
}
