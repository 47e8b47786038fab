package slurm

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/workload/ranks"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	hostsFile = "hosts"
	// maxHostname is the kernel's limit.
	maxHostname = 64
)

// ownAddress returns the address of a job with one node: its own, if it has a network namespace.
func ownAddress(t *hook.Task) string {
	if own := t.Resolved.Network.Addresses; len(own) > 0 {
		return own[0].Addr().String()
	}
	return t.Node.GetAddress()
}

// nameNodes makes the names of a job's nodes resolve to its members, and that of this node the task's hostname, because
// scripts take their rendezvous address from either. It returns the content of hostsFile, or nil if the task needs none.
func nameNodes(t *hook.Task, roster *berthv1.GangRoster, r *hook.Result) []byte {
	hostname, _ := os.Hostname()
	name, onHost := t.Node.GetName(), t.Resolved.Network.Namespace == ""
	renamed := (!onHost || !strings.HasPrefix(hostname+".", name+".")) && len(name) <= maxHostname
	if onHost && !renamed && len(roster.GetMembers()) == 1 {
		return nil
	}
	if renamed {
		r.Network, r.UserNamespace = t.Resolved.Network, t.Resolved.UserNamespace
		r.Network.Hostname = name
	}
	hosts := bytes.TrimSuffix(ranks.HostsSoFar(t), []byte("\n")) // its entries take precedence
	for _, m := range roster.GetMembers() {
		if address, err := netip.ParseAddr(m.GetAddress()); err == nil {
			hosts = fmt.Appendf(hosts, "\n%s %s", address, m.GetNodeName())
		}
	}
	r.Mounts = append(r.Mounts, drivers.Mount{Source: filepath.Join(dirOf(t), hostsFile), Destination: "/etc/hosts", ReadOnly: true})
	return append(hosts, '\n')
}
