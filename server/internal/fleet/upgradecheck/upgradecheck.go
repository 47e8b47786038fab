// Package upgradecheck decides whether a cluster's daemons can be restarted and upgraded safely.
// Check is a pure function of what the API has collected. Voters.Risk decides the same for one host,
// before automation disrupts it.
//
// A finding fails if restarting a server could stop the cluster or lock hosts out, or if backups have
// no place to go. Everything else that an operator should know is a warning.
package upgradecheck

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The values of UpgradeFinding.Result.
const (
	ok      = "ok"
	warning = "warning"
	failed  = "failed"
)

const (
	// maxLag is the number of log entries by which a replicating server may trail the leader.
	maxLag = 1000
	// maxFindings limits the findings of one check, and maxNames the names in one finding.
	maxFindings = 20
	maxNames    = 5
	// maxOldDefaults replaces maxFindings for the check whose findings are an operator's list of corrections.
	maxOldDefaults = 1000
)

// Input describes a cluster.
type Input struct {
	Now                                  time.Time
	MaxBackupAge, MinCertificateLifetime time.Duration
	// Leader reports whether the leader is the source of Peers. HasLeader reports whether there is one.
	Leader, HasLeader bool
	FeatureLevel      uint32
	Peers             []*berthv1.RaftPeer
	// Absent are the dead voters that were removed from Peers.
	Absent       []*berthv1.RaftPeer
	Servers      []Server
	Nodes        []*berthv1.Node
	Certificates []Deadline
	// Backups are the scheduled backups of volumes and VMs, with the time at which each is due.
	Backups   []Deadline
	Immovable []Immovable
	// ClusterBackup is the newest backup of the cluster_backup resource, or nil. ClusterBackupFault is why
	// the resource is not ready.
	ClusterBackup      *berthv1.ClusterBackup
	ClusterBackupFault string
	// UnreplacedDestinations names the nodes that have agent.backups, if the cluster has no default backup target.
	UnreplacedDestinations []string
	// LostImages names the images that have a file which no reachable server stores.
	LostImages []string
	// SharedClones names the shared images that hold the disks of cloned VMs.
	SharedClones []string
	// OldDefaults are the problems of the objects that still run under an unsafe default of an earlier release.
	OldDefaults []*berthv1.HealthProblem
}

// Server is a server with its diagnostics, or the reason why there are none.
type Server struct {
	*berthv1.Member
	Diagnostics *berthv1.Diagnostics
	Err         error
}

// Deadline is the time at which a certificate expires or a backup is due.
type Deadline struct {
	Subject, Remedy string
	Time            time.Time
	// Vital is set if hosts cannot connect after the time.
	Vital bool
}

// Immovable is an allocation that a drain cannot move without harm.
type Immovable struct{ Group, Node, Reason string }

// Replicating reports whether a server has answered the leader recently and has caught up.
func Replicating(p *berthv1.RaftPeer) bool {
	return p.GetLeader() || p.GetAlive() && !p.GetUnresponsive() && p.GetLastContact() != nil && p.GetBehind() <= maxLag
}

// Check runs all checks.
func Check(in Input) *berthv1.UpgradeReport {
	report := &berthv1.UpgradeReport{Ready: true}
	for _, check := range []struct {
		name string
		run  func(*checker) (otherwise string)
	}{
		{"versions", (*checker).versions}, {"quorum", (*checker).quorum}, {"nodes", (*checker).nodes}, {"disk", (*checker).disk},
		{"certificates", (*checker).certificates}, {"backups", (*checker).backups}, {"images", (*checker).images}, {"workloads", (*checker).workloads},
		{"defaults", (*checker).defaults},
	} {
		c := &checker{Input: in, check: check.name, limit: maxFindings}
		if otherwise := check.run(c); len(c.findings) == 0 {
			c.add(ok, "", "%s", otherwise)
		}
		slices.SortStableFunc(c.findings, func(a, b *berthv1.UpgradeFinding) int { return cmp.Compare(a.GetResult(), b.GetResult()) }) // failures first
		if more := len(c.findings) - c.limit; more > 0 {
			c.findings = c.findings[:c.limit]
			c.add(warning, "", "%d more findings are not listed", more)
		}
		report.Ready = report.GetReady() && c.findings[0].GetResult() != failed
		report.Findings = append(report.Findings, c.findings...)
	}
	return report
}

type checker struct {
	Input
	check    string
	limit    int
	findings []*berthv1.UpgradeFinding
}

func (c *checker) add(result, remedy, format string, args ...any) {
	c.findings = append(c.findings, &berthv1.UpgradeFinding{Check: c.check, Result: result, Message: fmt.Sprintf(format, args...), Remedy: remedy})
}

// names lists the first names, and counts the others.
func names(list []string) string {
	list = slices.Compact(slices.Sorted(slices.Values(list)))
	if len(list) > maxNames {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:maxNames], ", "), len(list)-maxNames)
	}
	return strings.Join(list, ", ")
}

// grouped lists each key with its names.
func grouped(groups map[string][]string) string {
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		parts = append(parts, fmt.Sprintf("%s (%s)", key, names(groups[key])))
	}
	return strings.Join(parts, "; ")
}

// period formats a duration in its largest useful unit.
func period(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return fmt.Sprintf("%d min", d/time.Minute)
}
