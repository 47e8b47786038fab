package exec_test

import (
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/exec"
	"github.com/berthd/berth/internal/testkit/netnstest"
)

func TestPrivatePathsAreHidden(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	netnstest.Shell(t, `mount -t tmpfs opt /opt; cd /opt; mkdir conf data data/keys tls real /run/volume
		for f in conf/agent.hcl data/keys/node tls/key.pem real/linked.hcl; do echo secret >$f; done
		echo public >tls/ca.pem; echo volume >/run/volume/f; ln -s /opt/real/linked.hcl /run/link.hcl`)
	d := exec.New(exec.Config{Private: func() []string {
		return []string{"", "/etc", "/opt/missing", "/opt/conf/agent.hcl", "/opt/conf", "/opt/data", "/opt/tls/key.pem", "/run/link.hcl"}
	}})
	task := newTask(t, d, t.TempDir(), drivertest.Config{"command": "sleep", "args": []any{"600"}})
	task.Mounts = []drivers.Mount{{Source: "/run/volume", Destination: "/opt/data/volume"}}
	start(t, d, task)
	netnstest.Shell(t, `cd /opt; echo secret >tls/new; mv tls/new tls/key.pem; echo secret >conf/later.hcl`)

	out := &drivers.Head{Max: 1000}
	script := "grep -rh . /opt | sort; grep -c ^root: /etc/passwd; touch /opt/conf/f 2>/dev/null || echo read-only"
	_, err := d.Exec(t.Context(), task.ID, &drivers.ExecRequest{Command: []string{"sh", "-c", script}, Stdin: strings.NewReader(""), Stdout: out, Stderr: out})
	if got, want := strings.Join(strings.Fields(out.String()), " "), "public volume 1 read-only"; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
