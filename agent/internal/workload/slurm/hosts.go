package slurm

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	hostsFile = "hosts"
	// maxHostname is the kernel's limit.
	maxHostname = 64
)

// nameNodes makes the names of a job's nodes resolve, and that of this node the task's hostname, because scripts take
// their rendezvous address from either. It returns the content of hostsFile, or nil if the task needs none.
func nameNodes(t *hook.Task, roster *berthv1.GangRoster, r *hook.Result) []byte {
	hostname, _ := os.Hostname()
	name := t.Node.GetName()
	renamed := !strings.HasPrefix(hostname+".", name+".") && len(name) <= maxHostname
	if t.Resolved.Network.Namespace != "" || !renamed && len(roster.GetMembers()) == 1 { // a network of its own has other names
		return nil
	}
	if renamed {
		r.Network = t.Resolved.Network
		r.Network.Hostname = name
	}
	hosts, _ := os.ReadFile("/etc/hosts") // its entries take precedence
	for _, m := range roster.GetMembers() {
		if address, err := netip.ParseAddr(m.GetAddress()); err == nil {
			hosts = fmt.Appendf(hosts, "\n%s %s", address, m.GetNodeName())
		}
	}
	r.Mounts = append(r.Mounts, drivers.Mount{Source: filepath.Join(dirOf(t), hostsFile), Destination: "/etc/hosts", ReadOnly: true})
	return append(hosts, '\n')
}
