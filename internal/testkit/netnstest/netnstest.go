// Package netnstest runs a test on a simulated host: in its own network and mount namespaces, with
// no route to the outside. Only tests import it.
package netnstest

import (
	"flag"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// The simulated host's addresses, on the interface "uplink".
const (
	Address  = "192.0.2.10"
	Address6 = "2001:db8::10"
)

const childEnv = "BERTH_TEST_NETNS"

// setup gives the host an empty /run, a default route to a neighbour in the named namespace
// "outside" (192.0.2.1 and 2001:db8::1), and the mock resolver.
const setup = `
mount --make-rshared /
mount -t tmpfs -o mode=755 test /run
resolv=$(realpath -m /etc/resolv.conf)
case $resolv in /run/*) mkdir -p "${resolv%/*}"; touch "$resolv";; esac
echo 'nameserver 127.0.0.53' >/run/resolv.test
mount --bind /run/resolv.test "$resolv"
ip netns add outside
ip -batch - <<END
link set lo up
link add uplink up type veth peer name eth0 netns outside
address add 192.0.2.10/24 dev uplink
address add 2001:db8::10/64 dev uplink nodad
route add default via 192.0.2.1
END
ip -n outside -batch - <<END
link set lo up
link set eth0 up
address add 192.0.2.1/24 dev eth0
address add 2001:db8::1/64 dev eth0 nodad
END`

// Enter runs the calling test again in a child process on a simulated host, with env added to its
// environment. It returns true in the child. In the parent it reports the child's result and
// returns false:
//
//	if !netnstest.Enter(t) {
//		return
//	}
func Enter(t *testing.T, env ...string) bool {
	t.Helper()
	if os.Getenv(childEnv) == t.Name() {
		Shell(t, setup)
		ServeDNS(t, "127.0.0.53:53", "192.0.2.1")
		return true
	}
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("network namespaces need root and iproute2")
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.v", "-test.run="+pattern)
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") || f.Name == "test.timeout" || f.Name == "test.short" {
			cmd.Args = append(cmd.Args, "-"+f.Name+"="+f.Value.String())
		}
	})
	cmd.Env = append(append(os.Environ(), env...), childEnv+"="+t.Name())
	// Unshareflags also makes all mounts private, so nothing propagates to the real host.
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	raw, err := cmd.CombinedOutput()
	out := quote(string(raw))
	switch {
	case err != nil:
		t.Fatalf("%v\n%s", err, out)
	case strings.Contains(out, "--- SKIP: "+t.Name()+" ("):
		t.Skip(outputOf(t.Name(), string(raw)))
	case !strings.Contains(out, "--- PASS: "+t.Name()+" ("):
		t.Fatalf("the test did not run:\n%s", out)
	}
	t.Log(out)
	// Repeat each skipped subtest, so that its reason is reported separately.
	for _, m := range regexp.MustCompile(`--- SKIP: `+regexp.QuoteMeta(t.Name())+`/(\S+) \(`).FindAllStringSubmatch(out, -1) {
		reason := outputOf(t.Name()+"/"+m[1], string(raw))
		t.Run(m[1], func(t *testing.T) { t.Skip(reason) })
	}
	return false
}

// quote marks a child's output, so that go test does not parse it.
func quote(output string) string { return "| " + strings.ReplaceAll(output, "\n", "\n| ") }

// outputOf returns the quoted lines that one test printed, given the output of -test.v.
func outputOf(test, output string) string {
	var own strings.Builder
	var current string
	for line := range strings.Lines(output) {
		if fields := strings.Fields(line); strings.HasPrefix(line, "=== ") {
			current = fields[len(fields)-1]
		} else if current == test {
			own.WriteString(line)
		}
	}
	return quote(own.String())
}

// NeedCNI skips the test unless the CNI plugins and iptables are installed.
func NeedCNI(t testing.TB) {
	t.Helper()
	has := func(program string) bool { _, err := exec.LookPath(program); return err == nil }
	if !has("iptables") || !has("/usr/lib/cni/bridge") && !has("/opt/cni/bin/bridge") && !has("/usr/libexec/cni/bridge") {
		t.Skip("needs containernetworking-plugins and iptables")
	}
}

// Shell runs a script on the simulated host, and returns its trimmed output.
func Shell(t testing.TB, script string) string {
	t.Helper()
	if os.Getenv(childEnv) == "" {
		t.Fatal("netnstest.Shell called outside netnstest.Enter")
	}
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// Leaks lists the links, namespaces, addresses and firewall rules that allocations left behind.
func Leaks(t testing.TB) string {
	t.Helper()
	return Shell(t, `ip -o link | grep -E ': (berth|veth|bwp|bt|bp|bd)' || true
		find /run/berth/netns /run/berth/bridges /run/berth/networks -type f ! -name lock ! -name 'last_reserved_ip*' 2>/dev/null || true
		(iptables-save; ip6tables-save) 2>/dev/null | grep -iE 'berth|CNI-DN' || true`)
}
