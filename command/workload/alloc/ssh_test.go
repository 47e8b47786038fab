package alloc

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestParsePortPairs(t *testing.T) {
	if got, err := parsePortPairs([]string{"80", "8080:80", ":443"}); err != nil || fmt.Sprint(got) != "[{80 80} {8080 80} {0 443}]" {
		t.Errorf("got %v, %v", got, err)
	}
	for _, bad := range []string{"", "0", "80:", "65536", "http", "1:2:3", "-1"} {
		if _, err := parsePortPairs([]string{bad}); !problem.Is(err, problem.Invalid) {
			t.Errorf("%q: got %v, want Invalid", bad, err)
		}
	}
}

func TestSSHHost(t *testing.T) {
	env := map[string]string{"XDG_STATE_HOME": "/my state/100%", "BERTH_NAMESPACE": "shop"}
	a := cli.New(cli.Streams{In: strings.NewReader(""), Getenv: func(name string) string { return env[name] }})
	a.Flags.Token, a.Flags.Address = "planted", "192.0.2.1:7461"
	f := &sshFlags{workload: workload{name: "web.g[0]"}, port: 2222, wait: defaultSSHWait, options: []string{"ForwardAgent=yes"}}
	host, err := sshHostFor(a, f, "admin")
	if err != nil {
		t.Fatal(err)
	}
	program, _ := os.Executable()
	want := `web.g-0.shop.berth
ForwardAgent=yes
User admin
ProxyCommand env BERTH_ADDR=192.0.2.1:7461 BERTH_CONTEXT=default BERTH_NAMESPACE=shop ` + program +
		` ssh -stdio -known-hosts '/my state/100%%/berth/known_hosts/web.g-0.shop.berth' -port 2222 -- 'web.g[0]'
UserKnownHostsFile "/my state/100%%/berth/known_hosts/web.g-0.shop.berth"
StrictHostKeyChecking accept-new`
	if got := host.name + "\n" + strings.Join(host.options, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if _, err := sshHostFor(a, f, "admin\nLocalCommand x"); !problem.Is(err, problem.Invalid) {
		t.Errorf("a user with a line break: got %v, want Invalid", err)
	}
}

func TestBindKnownHosts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "db")
	bind := func(identity string) string {
		if err := bindKnownHosts(path, identity); err != nil {
			t.Fatal(err)
		}
		text, _ := os.ReadFile(path)
		return string(text)
	}
	stored := bind("first") + "db ssh-ed25519 AAAA\n"
	os.WriteFile(path, []byte(stored), 0o600)
	if got := bind("first"); got != stored {
		t.Errorf("the same VM lost its key: %q", got)
	}
	if got := bind("second"); strings.Contains(got, "AAAA") {
		t.Errorf("a new VM inherited a key: %q", got)
	}
	os.WriteFile(path, []byte("other ssh-ed25519 AAAA\n"), 0o600)
	if err := bindKnownHosts(path, "third"); !problem.Is(err, problem.Invalid) {
		t.Errorf("a file of the user's: got %v, want Invalid", err)
	}
}

// A connection waits for a VM that is being replaced, and fails immediately if only the user can start the VM.
func TestDestinationOfVM(t *testing.T) {
	for state, want := range map[string]problem.Kind{
		berthv1.VMRunning: "", berthv1.VMMigrating: "", berthv1.VMStopping: problem.Unavailable, berthv1.VMFailed: problem.Unavailable,
		berthv1.VMStopped: problem.Conflict, berthv1.VMPaused: problem.Conflict, berthv1.VMDeleting: problem.Conflict,
	} {
		if down := destinationOfVM(&berthv1.VMInfo{Name: "db", State: state, AllocId: "a1"}).down; problem.KindOf(down) != want {
			t.Errorf("%s: got %v, want %q", state, down, want)
		}
	}
}
