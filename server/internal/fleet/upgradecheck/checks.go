package upgradecheck

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// A restarting server writes a snapshot next to its log and its older snapshots.
	minFreeBytes   = 256 << 20
	minFreePercent = 10
	// backupGrace is how long a scheduled backup may take.
	backupGrace = time.Hour
)

func (c *checker) versions() string {
	servers, agents := map[string][]string{}, map[string][]string{}
	lowest := berthv1.FeatureLevel()
	for _, s := range c.Servers {
		version := cmp.Or(s.GetVersion(), "unknown")
		servers[version], lowest = append(servers[version], s.GetName()), min(lowest, s.GetFeatureLevel())
	}
	var ahead, behind, refused []string
	for _, n := range c.Nodes {
		if version := cmp.Or(n.GetVersion(), "unknown"); servers[version] == nil {
			agents[version] = append(agents[version], n.GetName())
		}
		switch level := n.AgentFeatureLevel(); {
		case level < state.MinFeatureLevel:
			refused = append(refused, n.GetName())
		case level > lowest:
			ahead = append(ahead, n.GetName())
		case level < c.FeatureLevel:
			behind = append(behind, n.GetName())
		}
	}
	if len(servers) > 1 {
		c.add(warning, "finish that upgrade before you start another", "the servers run different versions: %s", grouped(servers))
	}
	if len(agents) > 0 {
		c.add(warning, "upgrade the agents after the servers", "agents run other versions than the servers: %s", grouped(agents))
	}
	if len(ahead) > 0 {
		c.add(warning, "upgrade the servers first", "agents have a higher feature level than a server: %s", names(ahead))
	}
	if len(refused) > 0 {
		c.add(warning, "upgrade them, or remove the nodes that are gone", "the servers refuse agents below feature level %d: %s", state.MinFeatureLevel, names(refused))
	}
	if len(behind) > 0 {
		c.add(warning, "upgrade them", "agents are below the cluster's feature level %d: %s", c.FeatureLevel, names(behind))
	}
	if len(c.Servers) > 0 && lowest > c.FeatureLevel {
		c.add(warning, "the leader raises it once every server is reachable", "the servers support feature level %d, but the cluster is at %d", lowest, c.FeatureLevel)
	}
	return fmt.Sprintf("all servers and agents run %s at feature level %d", names(slices.Collect(maps.Keys(servers))), c.FeatureLevel)
}

func (c *checker) quorum() string {
	var voters int
	var missing []string
	for _, p := range slices.Concat(c.Peers, c.Absent) {
		if !p.GetVoter() {
			c.add(warning, "wait until it has caught up", "server %s is not a voter yet", p.GetName())
			continue
		}
		if voters++; c.Leader && !Replicating(p) || !p.GetAlive() {
			missing = append(missing, cmp.Or(p.GetName(), p.GetId()))
		}
	}
	spare := voters - len(missing) - (voters/2 + 1)
	const remedy = "see berth operator raft list; start or replace each server, or remove it with berth server forget"
	switch {
	case !c.HasLeader:
		c.add(failed, "see berth server list, and start the missing servers", "the cluster has no leader")
	case len(missing) > 0 && spare < 1:
		c.add(failed, remedy, "restarting a server would lose the quorum; unreachable or lagging: %s", names(missing))
	case len(missing) > 0:
		c.add(warning, remedy, "unreachable or lagging: %s", names(missing))
	case spare < 1:
		c.add(warning, "run three servers to avoid that; workloads keep running", "with fewer than three servers, the API is unavailable while one restarts")
	case !c.Leader:
		c.add(warning, "repeat the check once the leader is upgraded and reachable", "a follower has answered, so the replication lag is unknown")
	}
	return fmt.Sprintf("all %d voters are up to date, and %d may be down at a time", voters, spare)
}

func (c *checker) nodes() string {
	unready, held, faulty := map[string][]string{}, map[string][]string{}, map[string][]string{}
	var draining []string
	asleep := 0
	for _, n := range c.Nodes {
		switch {
		case n.GetStatus() == berthv1.Node_asleep:
			asleep++
		case n.GetHold() != nil:
			held[n.GetHold().GetOwner()] = append(held[n.GetHold().GetOwner()], n.GetName())
		case n.GetStatus() != berthv1.Node_ready:
			unready[n.GetStatus().String()] = append(unready[n.GetStatus().String()], n.GetName())
		case n.GetDrain() != nil && n.GetDrain().GetDoneTime() == nil:
			draining = append(draining, n.GetName())
		}
		for _, condition := range n.GetConditions() {
			// The disk check reports disk pressure, and the conditions of a silent node are outdated.
			if t := condition.GetType(); condition.GetStopsPlacement() && t != berthv1.ConditionDiskPressure && n.GetStatus() == berthv1.Node_ready {
				faulty[t] = append(faulty[t], n.GetName())
			}
		}
	}
	if len(faulty) > 0 {
		c.add(warning, "see berth incident list", "nodes have faults: %s", grouped(faulty))
	}
	if len(unready) > 0 {
		c.add(warning, "repair or remove them", "nodes are not ready: %s", grouped(unready))
	}
	if len(held) > 0 {
		c.add(warning, "let it finish, or pause it", "automation holds nodes: %s", grouped(held))
	}
	if len(draining) > 0 {
		c.add(warning, "wait for the drains", "nodes are draining: %s", names(draining))
	}
	if asleep > 0 {
		return fmt.Sprintf("all nodes are ready (%d) or asleep (%d)", len(c.Nodes)-asleep, asleep)
	}
	return fmt.Sprintf("all nodes are ready (%d)", len(c.Nodes))
}

func (c *checker) disk() string {
	least := ^uint64(0)
	for _, s := range c.Servers {
		d := s.Diagnostics
		free, needed := d.GetDiskFreeBytes(), minFreeBytes+2*d.GetRaftBytes()
		switch least = min(least, free); {
		case s.Err != nil:
			c.add(warning, "check it on the host", "the free space of server %s is unknown: %v", s.GetName(), s.Err)
		case d.GetDiskTotalBytes() == 0:
			c.add(warning, "check it on the host", "server %s cannot measure its data directory", s.GetName())
		case free < needed:
			c.add(failed, "free space in its data directory", "server %s has %d MiB free, and needs %d MiB", s.GetName(), free>>20, needed>>20)
		case free < d.GetDiskTotalBytes()/100*minFreePercent:
			c.add(warning, "free space in its data directory", "server %s has %d MiB free, which is less than %d%%", s.GetName(), free>>20, minFreePercent)
		}
	}
	var full []string
	for _, n := range c.Nodes {
		if n.Condition(berthv1.ConditionDiskPressure) != nil ||
			slices.ContainsFunc(n.GetTaints(), func(t *berthv1.Taint) bool { return t.GetKey() == berthv1.TaintDiskPressure }) {
			full = append(full, n.GetName())
		}
	}
	if len(full) > 0 {
		c.add(warning, "free space in their data directories", "nodes have disk pressure: %s", names(full))
	}
	return fmt.Sprintf("each server has at least %d MiB free, and no node has disk pressure", least>>20)
}

func (c *checker) certificates() string {
	all := slices.Clone(c.Certificates)
	for _, s := range c.Servers {
		if t := s.Diagnostics.GetCertificateExpireTime(); t != nil {
			all = append(all, Deadline{Subject: "the certificate of server " + s.GetName(), Remedy: "replace its tls.cert_file", Time: t.AsTime(), Vital: true})
		}
	}
	if len(all) == 0 {
		return "the cluster uses no certificates"
	}
	slices.SortStableFunc(all, func(a, b Deadline) int { return a.Time.Compare(b.Time) })
	for _, d := range all {
		switch left := d.Time.Sub(c.Now); {
		case left <= 0 && d.Vital:
			c.add(failed, d.Remedy, "%s expired %s ago", d.Subject, period(-left))
		case left <= 0:
			c.add(warning, d.Remedy, "%s expired %s ago", d.Subject, period(-left))
		case left < c.MinCertificateLifetime:
			c.add(warning, d.Remedy, "%s expires in %s", d.Subject, period(left))
		}
	}
	return fmt.Sprintf("%s is the first to expire, in %s", all[0].Subject, period(all[0].Time.Sub(c.Now)))
}

func (c *checker) backups() string {
	if len(c.UnreplacedDestinations) > 0 {
		c.findings = append(c.findings, storagekind.DestinationsFinding(c.UnreplacedDestinations))
	}
	var saved time.Time
	if t := c.ClusterBackup.GetTime(); t != nil {
		saved = t.AsTime()
	}
	if c.ClusterBackupFault != "" {
		c.add(warning, "see berth describe cluster_backup default", "the cluster backup is not ready: %s", c.ClusterBackupFault)
	}
	for _, s := range c.Servers {
		if t := s.Diagnostics.GetSnapshotTime(); t != nil && t.AsTime().After(saved) {
			saved = t.AsTime()
		}
	}
	const remedy = "run berth operator snapshot save"
	age := max(c.Now.Sub(saved), 0)
	if saved.IsZero() {
		c.add(warning, remedy, "no reachable server has recorded a saved snapshot")
	} else if age > c.MaxBackupAge {
		c.add(warning, remedy, "the last snapshot was saved %s ago", period(age))
	}
	for _, d := range c.Backups {
		if late := c.Now.Sub(d.Time); late > backupGrace {
			c.add(warning, d.Remedy, "the backup of %s has been due for %s", d.Subject, period(late))
		}
	}
	return fmt.Sprintf("the last snapshot was saved %s ago, and no scheduled backup is overdue", period(age))
}

func (c *checker) images() string {
	if len(c.LostImages) > 0 {
		c.add(warning, "import or push them again, or run berth operator snapshot restore -images-only", "the files of images are missing: %s", names(c.LostImages))
	}
	for _, name := range c.SharedClones {
		c.add(warning, "at feature level 4, move it to its owner with berth image unpublish -namespace NAMESPACE "+name+", or delete it",
			"every namespace can read image %s, which is a disk of a cloned VM", name)
	}
	return "the servers have the files of all images"
}

func (c *checker) workloads() string {
	nodes := map[Immovable][]string{}
	for _, m := range c.Immovable {
		key := Immovable{Group: m.Group, Reason: m.Reason}
		nodes[key] = append(nodes[key], m.Node)
	}
	for _, key := range slices.SortedFunc(maps.Keys(nodes), func(a, b Immovable) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Reason, b.Reason))
	}) {
		c.add(warning, "", "%s on %s: %s", key.Group, names(nodes[key]), key.Reason)
	}
	return "each node can be drained"
}

func (c *checker) defaults() string {
	c.limit = maxOldDefaults
	for _, p := range c.OldDefaults {
		c.add(warning, p.GetNextStep(), "%s", p.GetSummary())
	}
	return "nothing runs under an unsafe default of an earlier release"
}
