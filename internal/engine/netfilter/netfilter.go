// Package netfilter tests whether the host's iptables and kernel accept the rules of bridge mode.
// The agent and `berth doctor` use it. It does not change the host's firewall.
package netfilter

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

const probeTimeout = 10 * time.Second

// probeRules use each match and target of the bridge's rules. Each may need its own kernel module.
const probeRules = `*nat
-A PREROUTING -m addrtype --dst-type LOCAL -p tcp --dport 80 -j DNAT --to-destination 192.0.2.1
-A POSTROUTING -m conntrack --ctstate DNAT -j MASQUERADE
COMMIT
*filter
-A INPUT -m comment --comment berth -p udp --dport 67 -j ACCEPT
COMMIT
`

// Probe loads rules into a scratch network namespace, which needs root. The error is of the kind
// problem.Unsupported if the rules cannot work. Any other error means that the result is unknown.
func Probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "iptables-restore", "--wait")
	cmd.Stdin, cmd.WaitDelay = strings.NewReader(probeRules), time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	switch exit, ran := errors.AsType[*exec.ExitError](err); {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound):
		return problem.New(problem.Unsupported, "", "iptables is not installed").WithRemedy("%s", distro.Remedy(distro.IPTables))
	case ran && exit.Exited():
		return problem.New(problem.Unsupported, "", "the kernel refuses firewall rules: %.200s", strings.Join(strings.Fields(string(out)), " ")).
			WithRemedy("reboot if the kernel has been upgraded; otherwise, for the xt_* modules, %s", distro.Remedy(distro.IPTables))
	}
	return fmt.Errorf("cannot test firewall rules: %w", err)
}
