package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestBestEffort(t *testing.T) {
	const batch = `type = "batch"`
	for _, c := range []struct{ job, group, task, want string }{
		{batch, "gang = true", `kill_timeout = "30s"`, ""},
		{"", "", "", "a service job cannot have best-effort groups"},
		{batch + "\nscheduler = \"mine\"", "", "", "an external scheduler"},
		{batch, "whole_node = true", "", "a whole node"},
		{batch, `topology { policy = "single" }`, "", "a topology policy"},
		{batch, "", "resources { cores = 1 }", "exclusive cores"},
		{batch, "", "resources {\ndevice \"gpu\" {}\n}", "devices"},
		{batch, "", `resources { memory_max = "1GiB" }`, "memory_max"},
		{batch, "", "resources { io_weight = 500 }", "io_weight"},
		{batch, "", `kill_timeout = "1m"`, "limited to 30s"},
	} {
		text := fmt.Sprintf("job \"j\" {\n%s\ngroup \"g\" {\nbest_effort = true\n%s\ntask \"t\" {\ndriver = \"mock\"\n%s\n}\n}\n}\n", c.job, c.group, c.task)
		_, err := Parse([]byte(text), Options{Filename: "j.hcl"})
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", text, err, c.want)
		}
	}
}
