package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestScalingRules(t *testing.T) {
	const cpu, daily = "target \"cpu\" { percent = 70 }\n", "schedule \"s\" {\ncron = \"@daily\"\nduration = \"1h\"\n"
	const perInstance = "volume \"data\" {\nper_instance { size = \"1GiB\" }\n}"
	attach := func(field string) string { return "network {\nattach \"shop\" { " + field + " }\n}" }
	for _, c := range []struct{ job, group, scaling, problem, warning string }{
		{scaling: cpu + `min = 1`},
		{scaling: daily + "min = 8\nmax = 9\n}", group: "count = 9"},
		{scaling: cpu, warning: "keeps 1 instance although min is 0"},
		{scaling: cpu, job: "protected = true", warning: "never scales down a protected job"},
		{scaling: cpu, group: "stateful { sticky_disk = true }", warning: "recycle bin"},
		{scaling: cpu + `min = 1`, group: "network {\nport \"p\" { static = 80 }\n}", warning: "each of the 5 instances needs its own node"},
		{scaling: cpu + `min = 1`, group: `volume "data" {}`, warning: "only 1 of 5 instances can run"},
		{scaling: cpu, group: attach(`address = "10.0.0.5"`), problem: "5 instances cannot share one address"},
		{scaling: cpu, group: attach(`mac = "52:54:00:12:34:5a"`), problem: "5 instances cannot share one MAC address"},
		{scaling: daily + "max = 6\n}", group: attach(`addresses = ["10.0.0.5", "10.0.0.6"]`), problem: "6 instances have only 2 addresses"},
		{group: attach(`address = "10.0.0.5"`)}, // berth job scale validates the new count
		{scaling: daily + "max = 1001\n}", group: perInstance, problem: "at most 1000 instances"},
		{scaling: daily + "max = 1000\n}\nstandby = 1", group: perInstance, problem: "including those on standby"},
		{scaling: cpu, job: `type = "batch"`, problem: "a batch job cannot be autoscaled"},
		{scaling: cpu, group: "gang = true", problem: "a gang cannot be autoscaled"},
		{scaling: cpu + cpu, problem: "cpu"},
		{scaling: `target "disk" { percent = 1 }`, problem: "disk"},
		{scaling: `target "cpu" { per_instance = 1 }`, problem: "percentage of the request"},
		{scaling: `target "gpu" { percent = 50 }`, problem: `needs a device "gpu"`},
		{scaling: `target "gpu" { percent = 100 }`, problem: "below 100"},
		{scaling: `target "requests" { per_instance = 1 }`, problem: "needs a service"},
		{scaling: `target "requests" { per_instance = -1 }`, problem: "per_instance"},
		{scaling: `target "concurrency" { per_instance = 4 }`, problem: "a concurrency target needs a service"},
		{scaling: "target \"concurrency\" { per_instance = 4 }\ndrain_timeout = \"2h\"", group: `service "s" {}`, problem: "drain_timeout must be from"},
		{scaling: `target "requests" { percent = 1 }`, problem: "has no percent"},
		{scaling: `target "prometheus" { per_instance = 1 }`, problem: "needs a query"},
		{scaling: "target \"prometheus\" {\nper_instance = 1\nquery = \"q\"\nsource = \"http://x\"\n}", problem: "invalid source"},
		{scaling: "target \"cpu\" {\npercent = 1\nquery = \"q\"\n}", problem: "only a prometheus target"},
		{scaling: daily + "}", problem: "needs min or max"},
		{scaling: daily + "min = 6\n}", problem: "min 6 is greater than max 5"},
		{scaling: daily + "min = 1\ntime_zone = \"Mars\"\n}", problem: "unknown time_zone"},
		{scaling: strings.Replace(daily, "1h", "1s", 1) + "min = 1\n}", problem: "duration must be from 1m"},
		{scaling: strings.Replace(daily, "@daily", "x", 1) + "min = 1\n}", problem: "cron expression"},
		{scaling: `stabilization = "1m"`, problem: "stabilization needs a target or a schedule"},
		{scaling: cpu + `stabilization = "25h"`, problem: "stabilization must be from"},
		{scaling: cpu + "min = 1\nidle_after = \"1m\"", problem: "idle_after needs a target and min = 0"},
	} {
		text := fmt.Sprintf("job \"j\" {\n%s\ngroup \"g\" {\n%s\nscaling {\nmax = 5\n%s\n}\ntask \"t\" { driver = \"mock\" }\n}\n}", c.job, c.group, c.scaling)
		job, err := Parse([]byte(text), Options{Filename: "j.hcl"})
		if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%s\ngot %v, want %q", text, err, c.problem)
		} else if w := strings.Join(Warnings(job), "\n"); err == nil && ((w == "") != (c.warning == "") || !strings.Contains(w, c.warning)) {
			t.Errorf("%s\ngot warnings %q, want %q", text, w, c.warning)
		}
	}
}
