package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/health/healthkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

const (
	// warmUp is how long a new leader may need to find a problem that its predecessor has announced.
	warmUp = 3 * time.Minute
	// maxAnnounced bounds the bytes of the announced IDs, which share a log entry with a message. Warnings
	// may use two thirds.
	maxAnnounced = 27 << 10
	entryBytes   = 32 // in addition to the ID
	// A problem that returns within flapWindow of its recovery is flapping. Its next recovery must last flapHold
	// times the delay, up to flapWindow.
	flapWindow = time.Hour
	flapHold   = 15
)

// tracker decides when the problems of one notification are sent. It lives for one term.
type tracker struct {
	// ref is the notification. Its own problem is for other notifications to send.
	ref *berthv1.ResourceRef
	// warmAt is when the absence of an inherited problem starts to count.
	warmAt time.Time
	// raised has the unannounced problems, and gone the announced ones that are absent, each with the time since when.
	raised map[string]occurrence
	gone   map[string]time.Time
	// recovered has the times of recent recoveries. An entry stays while its problem is announced again.
	recovered map[string]time.Time
	// present has the problems of the last observation, each as it was last shown. One that has only been settling is nil.
	present  map[string]*berthv1.HealthProblem
	observed time.Time
}

// occurrence is when a problem was first and last observed, and its announced severity meanwhile.
type occurrence struct {
	first, last time.Time
	announced   string
}

// observe returns the problems and recoveries that are due, given the severities of the announced problems.
func (t *tracker) observe(now time.Time, spec *berthv1.Notification, findings []finding, incomplete bool, announced map[string]string) (problems, recoveries []*berthv1.HealthProblem) {
	delay := spec.GetDelay().AsDuration()
	present, wanted := t.selectNew(spec, findings, announced)
	raised, gone := t.raise(now, delay, wanted, announced), map[string]time.Time{}
	t.noteRecoveries(now, announced)
	for id := range announced {
		if _, ok := present[id]; ok || incomplete {
			continue
		}
		_, seen := t.present[id]
		switch gone[id] = now; {
		case !t.gone[id].IsZero():
			gone[id] = t.gone[id]
		case !seen && now.Before(t.warmAt):
			gone[id] = t.warmAt
		case !t.recovered[id].IsZero():
			gone[id] = now.Add(min(flapHold*delay, flapWindow) - delay)
		}
	}
	t.gone, t.present = gone, present
	raisedDue, goneDue := due(raised, now, delay), due(gone, now, delay)
	for _, p := range wanted {
		if raisedDue(p.GetId()) {
			problems = append(problems, p)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(gone)) {
		if goneDue(id) {
			recoveries = append(recoveries, resolved(id, announced[id]))
		}
	}
	return problems, recoveries
}

// raise returns since when each wanted problem has lasted. An absence that is shorter than delay does not
// interrupt a problem, or a fault that keeps flapping would never be sent.
func (t *tracker) raise(now time.Time, delay time.Duration, wanted []*berthv1.HealthProblem, announced map[string]string) map[string]time.Time {
	since, next := map[string]time.Time{}, map[string]occurrence{}
	for id, o := range t.raised {
		if o.announced == announced[id] && (o.last.Equal(t.observed) || now.Sub(o.last) < delay) {
			next[id] = o
		}
	}
	for _, p := range wanted {
		id := p.GetId()
		since[id] = cmp.Or(next[id].first, now)
		next[id] = occurrence{since[id], now, announced[id]}
	}
	t.raised, t.observed = next, now
	return since
}

// noteRecoveries records the recoveries that have been sent since the last observation, and deletes old ones.
func (t *tracker) noteRecoveries(now time.Time, announced map[string]string) {
	if t.recovered == nil {
		t.recovered = map[string]time.Time{}
	}
	for id := range t.gone {
		if announced[id] == "" {
			t.recovered[id] = now
		}
	}
	maps.DeleteFunc(t.recovered, func(id string, at time.Time) bool { return announced[id] == "" && now.Sub(at) > flapWindow })
}

// selectNew returns all problems by ID, and those that are to be announced. One problem stands for all for
// which the record has no space.
func (t *tracker) selectNew(spec *berthv1.Notification, findings []finding, announced map[string]string) (present map[string]*berthv1.HealthProblem, wanted []*berthv1.HealthProblem) {
	present = map[string]*berthv1.HealthProblem{}
	used, excess, more := 0, 0, feature.Problem{Kind: t.ref.GetKind(), Namespace: t.ref.GetNamespace(), Name: t.ref.GetName(), Check: "more", NextStep: "berth health"}
	for id := range announced {
		used += len(id) + entryBytes
	}
	isNew := func(p *berthv1.HealthProblem) bool {
		return announced[p.GetId()] != healthkind.Critical && announced[p.GetId()] != p.GetSeverity()
	}
	for _, f := range findings {
		critical, size := f.GetSeverity() == healthkind.Critical, len(f.GetId())+entryBytes
		if present[f.GetId()] = f.HealthProblem; f.settling {
			present[f.GetId()] = t.present[f.GetId()]
		}
		switch {
		case f.settling, f.GetSilencedBy() != "", !isNew(f.HealthProblem), f.GetId() == t.ref.Key()+"/"+feature.CheckReady, f.GetKind() == "cluster" && f.GetCheck() == feature.CheckLeader:
		case spec.GetSeverity() != healthkind.Warning && spec.GetSeverity() != f.GetSeverity():
		case announced[f.GetId()] != "":
			wanted = append(wanted, f.HealthProblem)
		case used+size <= maxAnnounced*2/3 || critical && used+size <= maxAnnounced:
			wanted, used = append(wanted, f.HealthProblem), used+size
		default:
			excess, more.Critical = excess+1, more.Critical || critical
		}
	}
	if excess > 0 {
		more.Summary, more.Cause = fmt.Sprintf("omits %d more problems", excess), "they are sent once earlier ones are resolved"
		p := problemOf(more)
		if present[p.GetId()] = p; isNew(p) {
			wanted = append(wanted, p)
		}
	}
	return present, wanted
}

// due returns a test for the changes that are to be sent now. A message waits until its first change has lasted
// for delay. It waits up to twice as long while more arrive, so that changes with one cause stay together.
func due(since map[string]time.Time, now time.Time, delay time.Duration) func(id string) bool {
	oldest, newest := time.Duration(-1), 2*delay
	for _, at := range since {
		if age := now.Sub(at); age >= 0 {
			oldest, newest = max(oldest, age), min(newest, age)
		}
	}
	ready := oldest >= delay && newest >= delay/2 || oldest >= 2*delay
	return func(id string) bool { return ready && now.Sub(since[id]) >= delay/2 }
}
