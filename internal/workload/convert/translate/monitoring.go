package translate

import (
	"regexp"
	"strings"
)

// LogShipper matches the images of programs that collect the output of other containers.
var LogShipper = regexp.MustCompile(`(^|/)(promtail|alloy|vector|filebeat|fluent-bit|fluentd)([:@-]|$)`)

// logSource matches the places from which a log shipper reads the output of all containers.
var logSource = regexp.MustCompile(`docker\.sock|/var/lib/docker|docker_sd_configs|consulagent_sd_configs|nomad[\w/.-]*/alloc\b`)

// AllocsDir holds the allocations of an agent with the default data_dir.
const AllocsDir = "/var/lib/berth/allocs"

// ShipperStep describes where a log shipper finds the output of Berth's tasks.
func (c *Converter) ShipperStep(task *Block, n *Node, program string) {
	if !LogShipper.MatchString(program) || !logSource.MatchString(n.FlatText()) {
		return
	}
	c.Remark(Step, task, n, `to collect the output of Berth's tasks, run this one as root, add a mount block to config with %q as host_path and path, list that path in the agent's container.host_paths, `+
		"and read the plain text files %[1]s/*/logs/TASK.stdout.N and TASK.stderr.N", AllocsDir)
	c.Note(task, n, "the path of a log file names its allocation and task, but not its job, service or container labels")
	if strings.Contains(program, "promtail") && len(task.Listing) == 0 {
		c.Remark(Step, task, n, "use the comment below as Promtail's scrape_configs")
		task.Listing = []string{
			"- job_name: berth",
			"  static_configs:",
			"    - labels: {job: berth, __path__: '" + AllocsDir + "/*/logs/*.std{out,err}.[0-9]*'}",
			"  pipeline_stages:",
			`    - regex: {source: filename, expression: '/allocs/(?P<alloc>[^/]+)/logs/(?P<task>.+)\.(?P<stream>std...)\.\d+$'}`,
			"    - labels: {alloc: null, task: null, stream: null}",
		}
	}
}
