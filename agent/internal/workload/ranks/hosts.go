package ranks

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const hostsPath = "/etc/hosts"

// HostsSoFar returns the hosts file that earlier hooks have given the task, or else the node's.
func HostsSoFar(t *hook.Task) []byte {
	path := hostsPath
	for _, m := range t.Resolved.Mounts {
		if m.Destination == hostsPath {
			path = m.Source
		}
	}
	hosts, _ := os.ReadFile(path) // a node need not have one
	return hosts
}

// nameMembers returns a hosts file in which the members' hostnames resolve to their addresses in the roster, because
// launchers exchange hostnames.
func nameMembers(t *hook.Task, roster *berthv1.GangRoster) (drivers.Mount, error) {
	members := roster.GetMembers()
	var hosts []byte
	if tunneled(roster) {
		hosts = fmt.Appendf(nil, "%s %s\n", members[roster.GetRank()].GetAddress(), t.Resolved.Network.Hostname)
	}
	rank := 0
	for _, g := range t.Job.GangOf(t.Group) {
		for index := uint32(0); index < g.GetCount() && rank < len(members); index, rank = index+1, rank+1 {
			if rank != int(roster.GetRank()) {
				hosts = fmt.Appendf(hosts, "%s %s\n", members[rank].GetAddress(), tenantnet.HostName(g.GetName(), index))
			}
		}
	}
	// The hostname must not also resolve to the address on the bridge.
	for line := range bytes.Lines(HostsSoFar(t)) {
		onBridge := func(p netip.Prefix) bool { return bytes.HasPrefix(line, []byte(p.Addr().String()+" ")) }
		if !tunneled(roster) || !slices.ContainsFunc(t.Resolved.Network.Addresses, onBridge) {
			hosts = append(hosts, line...)
		}
	}
	name := "hosts-" + t.Spec.GetName()
	return drivers.Mount{Source: filepath.Join(t.StateDir, name), Destination: hostsPath, ReadOnly: true}, taskfile.Write(t.StateDir, name, hosts, 0o644, "")
}
