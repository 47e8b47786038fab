package command

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
)

// unit returns the settings of a systemd unit, by "Section.Key".
func unit(t *testing.T, file string) map[string][]string {
	t.Helper()
	src, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	settings := map[string][]string{}
	section := ""
	for n, line := range strings.Split(string(src), "\n") {
		line = strings.TrimSpace(line)
		switch {
		case line == "", strings.HasPrefix(line, "#"):
		case strings.HasPrefix(line, "[") && strings.HasSuffix(line, "]"):
			section = line[1 : len(line)-1]
		default:
			key, value, ok := strings.Cut(line, "=")
			if !ok || section == "" {
				t.Fatalf("%s:%d: invalid setting %q", file, n+1, line)
			}
			settings[section+"."+key] = append(settings[section+"."+key], value)
		}
	}
	return settings
}

// TestUnits checks that the systemd units run valid commands, and that stopping an agent leaves
// its workloads running.
func TestUnits(t *testing.T) {
	files, _ := filepath.Glob("../packaging/systemd/*.service")
	if len(files) != 3 {
		t.Fatalf("%d units", len(files))
	}
	for _, file := range []string{"../packaging/systemd/berth-agent.service", "../packaging/systemd/berth-server.service"} {
		u := unit(t, file)
		words := strings.Fields(strings.Join(u["Service.ExecStart"], " "))
		a, _, _ := testApp()
		root := root(a)
		cmd, rest, err := root.Find(cli.Normalize(root, words[1:]))
		if err != nil || cmd.Annotations[cli.AnnotationDaemon] == "" || cmd.ParseFlags(rest) != nil {
			t.Errorf("%s: %q does not start a daemon: %v", file, words, err)
		}
		restart := "always"
		if strings.Contains(file, "server") {
			restart = "on-failure" // a server that has left the cluster must not restart
		}
		for key, want := range map[string]string{"Service.Type": "notify", "Service.Restart": restart, "Unit.StartLimitIntervalSec": "0", "Install.WantedBy": "multi-user.target"} {
			if got := strings.Join(u[key], " "); got != want {
				t.Errorf("%s: %s is %q, want %q", file, key, got, want)
			}
		}
		dir := strings.TrimPrefix(strings.Join(u["Service.Environment"], ""), "BERTH_DATA_DIR=/var/lib/")
		if dir != strings.Join(u["Service.StateDirectory"], "") {
			t.Errorf("%s: the data directory %q is not the state directory", file, dir)
		}
	}
	agent := unit(t, "../packaging/systemd/berth-agent.service")
	for key, want := range map[string]string{"Service.KillMode": "process", "Unit.Wants": "network-online.target berth-workloads.service"} {
		if got := strings.Join(agent[key], " "); got != want {
			t.Errorf("the agent's %s is %q, want %q", key, got, want)
		}
	}
	workloads := unit(t, "../packaging/systemd/berth-workloads.service")
	for key, want := range map[string]string{
		"Service.Delegate": "yes", "Service.Slice": "-.slice", "Service.Environment": strings.Join(agent["Service.Environment"], " "),
	} {
		if got := strings.Join(workloads[key], " "); got != want {
			t.Errorf("berth-workloads.service: %s is %q, want %q", key, got, want)
		}
	}
	for _, key := range []string{"ProtectSystem", "PrivateTmp", "PrivateDevices", "NoNewPrivileges", "SystemCallFilter", "OOMScoreAdjust", "MemoryDenyWriteExecute"} {
		if agent["Service."+key] != nil {
			t.Errorf("the agent's %s would also apply to its tasks", key)
		}
	}
	if analyze, err := exec.LookPath("systemd-analyze"); err == nil && !testing.Short() {
		out, _ := exec.Command(analyze, append([]string{"verify"}, files...)...).CombinedOutput()
		for line := range strings.Lines(string(out)) {
			if strings.Contains(line, "Unknown") {
				t.Error(strings.TrimSpace(line))
			}
		}
	}
}

// The server's unit makes the file system read-only, except for the documented paths.
func TestServerUnitAllowsDocumentedPaths(t *testing.T) {
	u := unit(t, "../packaging/systemd/berth-server.service")
	docs, err := os.ReadFile("../docs/start/install.md")
	if err != nil {
		t.Fatal(err)
	}
	allowed := append(strings.Fields(strings.Join(u["Service.ReadWritePaths"], " ")), "-/var/log/"+strings.Join(u["Service.LogsDirectory"], " "))
	want := []string{"-/etc/berth.d/keys", "-/mnt/backups/_cluster", "-/var/log/berth"}
	if !slices.Equal(allowed, want) {
		t.Errorf("the unit allows %q, want %q", allowed, want)
	}
	for _, path := range want {
		if !strings.Contains(string(docs), path[1:]) {
			t.Errorf("%s is not documented", path[1:])
		}
	}
}
