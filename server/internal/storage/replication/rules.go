package replication

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

const (
	// lateGrace is added to the two runs of its schedule after which a copy is late.
	lateGrace = 5 * time.Minute
	// overdueAfter is the age at which the primary inspects a round that has not arrived.
	overdueAfter = 2 * time.Minute
)

// diverged reports whether both sites have data that the other lacks.
func diverged(own *berthv1.ReplicationStatus, peerRole string, peerForced bool) bool {
	if peerRole != berthv1.RolePrimary && peerRole != berthv1.RolePromoting {
		return false
	}
	if own.GetRole() == berthv1.RoleStandby { // a failover may have used an earlier round than the one that this site handed over
		return own.GetReleased() && peerForced
	}
	return true
}

// observe records what the peer's answer shows.
func observe(s *berthv1.ReplicationStatus, peer *berthv1.ReplicationAnswer) {
	s.Diverged = diverged(s, peer.GetRole(), peer.GetForced())
	switch {
	case s.GetRole() == berthv1.RoleStandby:
	case peer.GetRole() == berthv1.RoleStandby && !peer.GetDiverged() && berthv1.IsRound(peer.GetCopyId()) && peer.GetCopyTime().IsValid():
		s.CopyId, s.CopyTime = peer.GetCopyId(), peer.GetCopyTime()
	default:
		s.CopyId, s.CopyTime = "", nil
	}
}

// pending reports whether the standby has yet to store the primary's newest round.
func pending(s *berthv1.ReplicationStatus) bool {
	return s.GetRound() != nil && s.GetRound().GetId() != s.GetCopyId()
}

func overdue(s *berthv1.ReplicationStatus, now time.Time) bool {
	return pending(s) && now.Sub(s.GetRound().GetTime().AsTime()) > overdueAfter
}

// awaitsFirstCopy reports whether the standby lacks a copy only because that takes time. outcome is that of the last step.
func awaitsFirstCopy(s *berthv1.ReplicationStatus, outcome error) bool {
	if s.GetCopyId() != "" || s.GetDiverged() || !slices.Contains([]string{"", berthv1.RolePrimary, berthv1.RoleStandby}, s.GetRole()) {
		return false
	}
	starting := s.GetRole() != berthv1.RoleStandby && s.GetRound() == nil && !s.GetForced() && problem.Is(outcome, problem.Unavailable)
	return outcome == nil || starting || errors.As(outcome, new(controllers.Waiting))
}

// nextRun returns the first time of a schedule after t. It is far away if there is none.
func nextRun(schedule string, t time.Time) time.Time {
	if parsed, err := cron.Parse([]string{schedule}, "UTC"); err == nil {
		if next := parsed.Next(t); !next.IsZero() {
			return next
		}
	}
	return t.AddDate(100, 0, 0)
}

// untilRound returns the time until the next round is due. A pending round holds the next one back, so that a slow
// link does not accumulate snapshots.
func untilRound(s *berthv1.ReplicationStatus, parts []*berthv1.ReplicationPart, schedule string, now time.Time) time.Duration {
	round := s.GetRound()
	switch {
	case pending(s): // it is offered less often as it ages
		return min(max(now.Sub(round.GetTime().AsTime())/10, time.Second), idlePoll/2)
	case round == nil || !slices.Equal(idsOf(round.GetParts()), idsOf(parts)):
		return 0
	}
	return max(nextRun(schedule, round.GetTime().AsTime()).Sub(now), 0)
}

// keptRounds returns the rounds that the standby has stored, or may be about to store.
func keptRounds(s *berthv1.ReplicationStatus) []string {
	return slices.DeleteFunc([]string{s.GetCopyId(), s.GetRound().GetId()}, func(id string) bool { return id == "" })
}

// late reports whether the standby's copy has missed the schedule.
func late(s *berthv1.ReplicationStatus, schedule string, now time.Time) bool {
	return s.GetCopyId() != "" && now.After(nextRun(schedule, nextRun(schedule, s.GetCopyTime().AsTime())).Add(lateGrace))
}

// idsOf returns the IDs of the volumes in a round, sorted.
func idsOf(parts []*berthv1.ReplicationPart) (ids []string) {
	for _, p := range parts {
		ids = append(ids, p.GetVolumeId())
	}
	slices.Sort(ids)
	return ids
}

func every(images []*berthv1.MirrorImage, holds func(*berthv1.MirrorImage) bool) bool {
	return len(images) > 0 && !slices.ContainsFunc(images, func(i *berthv1.MirrorImage) bool { return !holds(i) })
}

// received reports whether every image is the peer's copy with all data of the round.
func received(images []*berthv1.MirrorImage) bool {
	return every(images, func(i *berthv1.MirrorImage) bool {
		return i.GetHasRound() && (i.GetState() == berthv1.MirrorImage_following || i.GetState() == berthv1.MirrorImage_offered)
	})
}

// handedOver reports whether the peer has demoted every image after the round.
func handedOver(images []*berthv1.MirrorImage) bool {
	return every(images, func(i *berthv1.MirrorImage) bool {
		return i.GetHasRound() && i.GetState() == berthv1.MirrorImage_offered
	})
}

// isOwn reports whether an image has this site's data, rather than a copy of the peer's.
func isOwn(i *berthv1.MirrorImage) bool {
	return i.GetState() == berthv1.MirrorImage_writable || i.GetState() == berthv1.MirrorImage_demoted
}

// mayBranch reports whether a failover whose promotion has failed loses nothing by branching from the round instead.
func mayBranch(images []*berthv1.MirrorImage) bool {
	return every(images, (*berthv1.MirrorImage).GetHasRound) && !every(images, isOwn)
}

// planFailover reports whether a failover must branch from the round. Otherwise the images have the newest data
// that this site has ever had, and are promoted as they are.
func planFailover(images []*berthv1.MirrorImage) (branch bool, _ error) {
	switch {
	case every(images, isOwn), handedOver(images):
		return false, nil
	case every(images, (*berthv1.MirrorImage).GetHasRound):
		return true, nil
	}
	return false, errNoCopy()
}

func errNoCopy() error {
	return problem.New(problem.Conflict, "name", "this site has no complete copy").WithRemedy("see %s", problem.Command("berth replication list"))
}

// unreportedLevel is the feature level of a site that replicates, but does not report its level.
const unreportedLevel = 4

// lostAt names a setting of a round's VM that a site with a feature level does not know, or returns "". The level 0 is unknown.
func lostAt(level uint32, round *berthv1.ReplicationRound) string {
	switch needs := berthv1.RequirementOf(round.GetVm()); {
	case level == 0:
	case needs.Level > level:
		return needs.Feature
	case level < berthv1.VMHardwareLevel && round.GetResolved().GetHardwareVersion() > berthv1.OriginalHardware:
		return "hardware_version"
	}
	return ""
}

// lossWarnings returns the primary's warnings about a peer with a feature level. Unlike the reason, they stay
// while the peer is unreachable and after it has failed over, which that site cannot be made to refuse.
func lossWarnings(level uint32, s *berthv1.ReplicationStatus) []string {
	lost := lostAt(level, s.GetRound())
	if lost == "" {
		return nil
	}
	return []string{fmt.Sprintf("region %s runs an earlier release, so a failover drops the VM's %s and its other newer settings; set them again after upgrading that site", s.GetPeer(), lost)}
}
