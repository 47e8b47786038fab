package switchhook

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/ovntest"
	"github.com/berthd/berth/internal/testkit/wiring"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func machine(name, port string) *berthv1.Machine {
	return &berthv1.Machine{Name: "m1", Spec: &berthv1.MachineSpec{Switch: name, SwitchPort: port, PhysicalNetwork: "dc", BootMac: "52:54:00:00:00:01"}}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until ", what)
		}
	}
}

func TestValuesStayText(t *testing.T) {
	const script = `yes | head -c 100000; echo "$1|$BERTH_SWITCH|$BERTH_SWITCH_PORT|$BERTH_VLAN|$BERTH_PHYSICAL_NETWORK|$BERTH_MACHINE|$BERTH_MACHINE_MAC" >&2; exit 3`
	err := Command{"/bin/sh", "-c", script, "hook", "a $b"}.Move(t.Context(), machine("$(echo x)", "1/1; y"), 200)
	reason := problem.From(err).Reason
	if !strings.Contains(reason, "exit status 3") || !strings.HasSuffix(reason, "a $b|$(echo x)|1/1; y|200|dc|m1|52:54:00:00:00:01") || len(reason) > 600 {
		t.Error(reason)
	}
	if err := (Command{filepath.Join(t.TempDir(), "missing")}).Move(t.Context(), machine("s", "p"), 0); !strings.Contains(fmt.Sprint(err), "no such file") {
		t.Error(err)
	}
}

func TestTimeoutKillsChildren(t *testing.T) {
	file, done := filepath.Join(t.TempDir(), "pid"), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		done <- Command{"/bin/sh", "-c", `sleep 600 & echo $! >"$0"; wait`, file}.Move(ctx, machine("s", "p"), 1)
	}()
	var pid []byte
	eventually(t, "the child runs", func() bool { pid, _ = os.ReadFile(file); return len(pid) > 0 })
	cancel()
	if err := <-done; !problem.Is(err, problem.Timeout) {
		t.Error(err)
	}
	eventually(t, "the child has exited", func() bool {
		stat, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/stat")
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}

func TestOpenVSwitchExample(t *testing.T) {
	o, hook := ovntest.Start(t), Command{"../../../../examples/networks/ovs-switch-hook.sh"}
	server, database, port := o.Machine(10, "198.51.100.1/24")
	hosts := map[uint32]string{0: "198.51.100.2", 10: "198.51.100.3", 200: "198.51.100.4"}
	for vlan, address := range hosts {
		l, err := o.Outside(int(vlan), address+"/24").Listen("tcp", ":80")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
	}
	for _, vlan := range []uint32{200, 200, 0, 10} {
		if err := hook.Move(t.Context(), machine(database, port), vlan); err != nil {
			t.Fatal(err)
		}
		eventually(t, fmt.Sprint("the machine reaches VLAN ", vlan), func() bool { return reaches(server, hosts[vlan]) })
		for other, address := range hosts {
			if other != vlan && reaches(server, address) {
				t.Errorf("a machine on VLAN %d reaches VLAN %d", vlan, other)
			}
		}
	}
	if err := hook.Move(t.Context(), machine(database, "missing"), 200); !strings.Contains(fmt.Sprint(err), `no row "missing"`) {
		t.Errorf("unknown port: %v", err)
	}
}

func reaches(from wiring.Namespace, address string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	conn, err := from.Dial(ctx, "tcp", net.JoinHostPort(address, "80"))
	if err == nil {
		conn.Close()
	}
	return err == nil
}
