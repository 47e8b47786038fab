package plan

import (
	"errors"
	"fmt"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The FSM refuses a placement that was planned on an outdated view, and the next attempt then succeeds.
// If it refuses that one too, the planner and the FSM may disagree, and retrying is unlikely to help.
const (
	// freeRetries is how many refusals in a row are retried immediately.
	freeRetries = 2
	// The delay after each further refusal doubles between these bounds.
	minRefusalDelay, maxRefusalDelay = time.Second, time.Minute
	// refusalWindow is how soon after a retry was due a refusal continues the series.
	refusalWindow = 30 * time.Second
)

// refusal is a series of refused attempts to place or resize a group's instances.
type refusal struct {
	reason   string
	attempts int
	delay    time.Duration
	retryAt  time.Time
	// retried is set once another attempt has begun. All refusals of one attempt count once.
	retried bool
}

func (r *refusal) Error() string { return r.reason }

// refusals holds a job's series by group. The zero value is ready to use.
type refusals struct {
	groups       map[string]*refusal
	specRevision uint64
}

// record notes that the FSM has refused an instance of a group.
func (s *refusals) record(group string, cause error, now time.Time) {
	r := s.groups[group]
	if r == nil || now.After(r.retryAt.Add(refusalWindow)) {
		if r = (&refusal{retried: true}); s.groups == nil {
			s.groups = map[string]*refusal{}
		}
		s.groups[group] = r
	}
	if !r.retried {
		return // for a gang, the first reason is the cause of the others
	}
	if r.attempts++; r.attempts > freeRetries {
		r.delay = min(max(2*r.delay, minRefusalDelay), maxRefusalDelay)
	}
	r.reason, r.retryAt, r.retried = problem.From(cause).Reason, now.Add(r.delay), false
}

// withhold marks the sets of groups that are backing off, and returns when the first may be retried, or
// the zero time. A new spec resets all series.
func (s *refusals) withhold(spec *berthv1.Job, sets []*askSet, now time.Time) (retryAt time.Time) {
	if s.specRevision != spec.GetSpecRevision() {
		*s = refusals{specRevision: spec.GetSpecRevision()}
	}
	for group, r := range s.groups {
		if !now.Before(r.retryAt) {
			r.retried = true
			continue
		}
		for _, set := range sets {
			if set.compileErr == nil && (set.name() == group || spec.GetGang()) {
				if set.compileErr = r; retryAt.IsZero() || r.retryAt.Before(retryAt) {
					retryAt = r.retryAt
				}
			}
		}
	}
	return retryAt
}

// explainUnplaceable explains the error of a set that no node is searched for.
func explainUnplaceable(err error) *berthv1.Explanation {
	text := "fix the job: " + err.Error()
	if r := new(refusal); errors.As(err, &r) {
		text = fmt.Sprintf("the servers refused the placement %d times (%.300s): change the job, or wait for the next attempt at %s",
			r.attempts, r.reason, r.retryAt.UTC().Format(time.RFC3339))
	}
	return &berthv1.Explanation{Remedies: []string{text}}
}
