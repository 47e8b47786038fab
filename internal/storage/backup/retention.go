package backup

import (
	"cmp"
	"crypto/rand"
	"slices"
	"strconv"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A policy that thins backups keeps the first one of each hour, day and week. Chains have the same shape,
// so that no kept backup depends on those that are thinned out: the first backup of a week is full, the
// first of a day builds on the first of the day before, and the first of an hour on that of the hour before.

const (
	day = 24 * time.Hour
	// week starts on Monday, UTC, as a unit of time.Time.Truncate.
	week = 7 * day
	// maxDepth limits the backups that a restore reads. It suffices for a backup every minute.
	maxDepth = 100
)

func samePeriod(a, b time.Time, period time.Duration) bool {
	return a.Truncate(period).Equal(b.Truncate(period))
}

func thins(policy *berthv1.BackupPolicy) bool {
	return policy.GetHourly() > 0 || policy.GetDaily() > 0 || policy.GetWeekly() > 0
}

// Kept reports which backups a policy keeps, given their times in ascending order. Periods without a
// backup do not count. A policy whose keep is 0 keeps all.
func Kept(times []time.Time, policy *berthv1.BackupPolicy) []bool {
	kept := make([]bool, len(times))
	for i := range kept {
		kept[i] = policy.GetKeep() == 0 || len(times)-i <= int(policy.GetKeep())
	}
	for period, left := range map[time.Duration]uint32{time.Hour: policy.GetHourly(), day: policy.GetDaily(), week: policy.GetWeekly()} {
		for i := len(times) - 1; i >= 0 && left > 0; i-- {
			if i == 0 || !samePeriod(times[i-1], times[i], period) {
				kept[i], left = true, left-1
			}
		}
	}
	return kept
}

// Plan describes the next backup of a disk. Its strings are links.
type Plan struct {
	Link string
	// Parent is empty if the backup must be full, and Reason then explains why.
	Parent, Reason string
	// Keep lists the earlier backups on which this one or a later one may build.
	Keep []string

	// changed is the sum of the changes in the parent's chain, in bytes.
	changed uint64
	at      time.Time
}

// FullPlan returns the plan of a backup without a parent.
func FullPlan() Plan { return Plan{Link: rand.Text(), at: time.Now()} }

// planDisk plans the backup of a disk at a time. earlier are its intact backups, oldest first.
func planDisk(earlier []Snapshot, sizeMiB uint64, policy *berthv1.BackupPolicy, now time.Time) Plan {
	p := FullPlan()
	if p.at = now; len(earlier) == 0 {
		p.Reason = "it is the first backup"
		return p
	}
	index, last := linksOf(earlier), earlier[len(earlier)-1]
	// Retention deletes only whole chains, so without thinning a longer one would keep too many backups.
	parent, limit := last, min(cmp.Or(int(policy.GetKeep()), maxChain), maxChain)
	if p.Keep = []string{last.Labels[labelLink]}; thins(policy) {
		chain := index.chain(last)
		for _, period := range []time.Duration{time.Hour, day} {
			first := chain[slices.IndexFunc(chain, func(s Snapshot) bool { return samePeriod(s.Time, last.Time, period) })]
			if p.Keep = append(p.Keep, first.Labels[labelLink]); !samePeriod(now, last.Time, period) {
				parent = first
			}
		}
		limit = maxDepth
	}
	switch chain := index.chain(parent); {
	case thins(policy) && !samePeriod(now, last.Time, week):
		p.Reason = "it is the first backup of the week"
	case parent.backup().GetSizeMib() != sizeMiB:
		p.Reason = "the size of a disk has changed"
	case chain[0].Labels[labelParent] != "" || parent.Labels[labelLink] == "":
		p.Reason = "the previous backup is broken"
	case len(chain) >= limit:
		p.Reason = "the incremental chain has reached its maximum length"
	default:
		p.Parent = parent.Labels[labelLink]
		p.changed, _ = strconv.ParseUint(parent.Labels[labelChanged], 10, 64) // a full backup has none
	}
	return p
}
