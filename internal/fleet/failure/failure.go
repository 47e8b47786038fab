// Package failure has the terms of the failure check that servers, agents and commands share: the values of the
// string fields in capacity.proto, and the order of verdicts.
package failure

import (
	"cmp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The values of FailureOutcome.Domain.
const (
	Host = "host"
	Rack = "rack"
)

// The values of FailureImpact.Cause.
const (
	Capacity  = "capacity"
	Placement = "placement"
	Data      = "data"
	Policy    = "policy"
	Preempted = "preempted"
	Quorum    = "quorum"
	Storage   = "storage"
	Network   = "network"
)

// FileServerAttribute precedes a storage pool's name in the node attribute with the address of the NFS or SMB
// server from which the node has mounted that pool.
const FileServerAttribute = "file_server."

// The verdicts.
const (
	Survives = berthv1.FailureOutcome_survives
	Unknown  = berthv1.FailureOutcome_unknown
	Fails    = berthv1.FailureOutcome_fails
)

// Compare orders verdicts, worst first.
func Compare(a, b berthv1.FailureOutcome_Verdict) int {
	rank := [...]int{Fails: 0, Unknown: 1, Survives: 2}
	return cmp.Compare(rank[a], rank[b])
}

// Worst returns the worst verdict of some impacts.
func Worst(impacts []*berthv1.FailureImpact) berthv1.FailureOutcome_Verdict {
	worst := Survives
	for _, impact := range impacts {
		if Compare(impact.GetVerdict(), worst) < 0 {
			worst = impact.GetVerdict()
		}
	}
	return worst
}

// Label returns the word that precedes an impact in a list.
func Label(impact *berthv1.FailureImpact) string {
	return map[berthv1.FailureOutcome_Verdict]string{Fails: "lost", Unknown: "unknown", Survives: "note"}[impact.GetVerdict()]
}

// Text returns an impact's summary with its reason.
func Text(impact *berthv1.FailureImpact) string {
	if impact.GetReason() == "" {
		return impact.GetSummary()
	}
	return impact.GetSummary() + ": " + impact.GetReason()
}
