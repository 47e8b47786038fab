package securitykind

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// containerJob returns a job with one container. Its arguments are further JSON members.
func containerJob(t *testing.T, group, config, tasks string) *berthv1.Job {
	t.Helper()
	job := &berthv1.Job{}
	text := fmt.Sprintf(`{"groups": [{%s "name": "g", "tasks": [%s {"name": "t", "driver": "container", "config": {%s "image": "a"}}]}]}`, group, tasks, config)
	if err := protojson.Unmarshal([]byte(text), job); err != nil {
		t.Fatal(err)
	}
	return job
}

func TestRequireUserNamespaceRefusesWhatDefeatsIt(t *testing.T) {
	mount := func(path string) string { return fmt.Sprintf(`"mounts": [{"host_path": %q}],`, path) }
	for _, c := range []struct{ group, config, tasks, refusal string }{
		{},
		{config: `"pid_mode": "group", "cap_add": ["sys_admin"],`},
		{config: mount("local/app.conf")},
		{config: mount("${BERTH_SECRETS_DIR}/key")},
		{group: `"volumes": [{"name": "v", "type": "host", "access": "read-only"}, {"name": "w", "type": "named"}],`},
		{group: `"volumes": [{"name": "v", "type": "host", "access": "shared"}],`, refusal: "host volume"},
		{group: `"network": {"mode": "host"},`, refusal: `network mode "host"`},
		{config: `"privileged": true,`, refusal: "privileged"},
		{config: `"pid_mode": "host",`, refusal: "pid_mode"},
		{config: `"ipc_mode": "${meta.mode}",`, refusal: "ipc_mode"},
		{config: `"devices": ["/dev/sda"],`, refusal: "device files"},
		{config: mount("/srv"), refusal: "mounting"},
		{config: mount("../../x"), refusal: "mounting"},
		{config: mount("${meta.dir}"), refusal: "mounting"},
		{config: mount("${BERTH_TASK_DIR}/../x"), refusal: "mounting"},
		{config: mount("${BERTH_TASK_DIR}x"), refusal: "mounting"},
		{tasks: `{"name": "e", "driver": "exec"},`, refusal: `driver "exec"`},
		{tasks: `{"name": "p", "driver": "plugin"},`, refusal: `driver "plugin"`},
		{tasks: `{"name": "v", "driver": "qemu"},`, refusal: "VMs"},
	} {
		limits := &berthv1.Limits{RequireUserNamespace: new(true), HostNetwork: new(c.refusal != "")}
		job := LimitContainers(limits, containerJob(t, c.group, c.config, c.tasks))
		err := CheckJob(limits, job)
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) || !job.GetGroups()[0].GetUserNamespace() {
			t.Errorf("%+v: got %v", c, err)
		}
	}
	if err := CheckJob(&berthv1.Limits{RequireUserNamespace: new(true)}, containerJob(t, "", "", "")); err == nil {
		t.Error("a job that was stored before the limit is accepted")
	}
}

func TestRuntimesLimit(t *testing.T) {
	for _, c := range []struct{ allowed, named, want string }{
		{"runsc", "", "runsc"},
		{"runsc kata", "kata", "kata"},
		{"runc runsc", "", ""},
		{"runsc all", "runc", "runc"},
		{"runsc", "runc", "refused"},
		{"runsc", "${meta.runtime}", "refused"},
		{"none", "", "refused"},
	} {
		limits, sent := &berthv1.Limits{Runtimes: strings.Fields(c.allowed), EnforceDisk: new(true)}, containerJob(t, "", fmt.Sprintf(`"runtime": %q,`, c.named), "")
		before := proto.CloneOf(sent)
		job := LimitContainers(limits, sent)
		got := job.GetGroups()[0].GetTasks()[0].GetConfig().GetFields()["runtime"].GetStringValue()
		if CheckJob(limits, job) != nil {
			got = "refused"
		}
		if got != c.want || !job.GetGroups()[0].GetEnforceDisk() || !proto.Equal(sent, before) || !proto.Equal(job, LimitContainers(limits, job)) {
			t.Errorf("%+v: got %q in %v", c, got, job)
		}
	}
}

func TestDefaultRuntimeRefusesWhatCannotStart(t *testing.T) {
	limits := &berthv1.Limits{Runtimes: []string{"runsc", "runc"}}
	for _, c := range []struct{ group, config, refusal string }{
		{group: `"network": {"mode": "host"},`, refusal: `network mode "host"`},
		{config: `"pid_mode": "group",`, refusal: "PID namespace"},
		{group: `"network": {"mode": "host"},`, config: `"pid_mode": "group", "runtime": "runc",`},
	} {
		err := CheckJob(limits, LimitContainers(limits, containerJob(t, c.group, c.config, "")))
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
