package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/feature"
)

const (
	// warmUp is how long a new leader may need to find a problem that its predecessor has announced.
	warmUp = 3 * time.Minute
	// maxAnnounced bounds the bytes of the announced IDs, which share a log entry with a message. Warnings
	// may use two thirds.
	maxAnnounced = 30 << 10
	entryBytes   = 32 // in addition to the ID
)

// tracker decides when the problems of one notification are sent. It lives for one term.
type tracker struct {
	// ref is the notification. Its own problem is for other notifications to send.
	ref *berthv1.ResourceRef
	// warmAt is when the absence of an inherited problem starts to count.
	warmAt time.Time
	// raised has the unannounced problems, and gone the announced ones that are absent, each with the time since when.
	raised, gone map[string]time.Time
	// present has the problems of the last observation.
	present map[string]*berthv1.HealthProblem
}

// observe returns the problems and recoveries that are due, given the severities of the announced problems.
func (t *tracker) observe(now time.Time, spec *berthv1.Notification, findings []finding, incomplete bool, announced map[string]string) (problems, recoveries []*berthv1.HealthProblem) {
	present, wanted := t.selectNew(spec, findings, announced)
	raised, gone := map[string]time.Time{}, map[string]time.Time{}
	for _, p := range wanted {
		raised[p.GetId()] = cmp.Or(t.raised[p.GetId()], now)
	}
	for id := range announced {
		if present[id] != nil || incomplete {
			continue
		}
		if gone[id] = cmp.Or(t.gone[id], now); t.present[id] == nil && t.gone[id].IsZero() && now.Before(t.warmAt) {
			gone[id] = t.warmAt
		}
	}
	t.raised, t.gone, t.present = raised, gone, present
	raisedDue, goneDue := due(raised, now, spec.GetDelay().AsDuration()), due(gone, now, spec.GetDelay().AsDuration())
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

// selectNew returns all problems by ID, and those that are to be announced. One problem stands for all for
// which the record has no space.
func (t *tracker) selectNew(spec *berthv1.Notification, findings []finding, announced map[string]string) (present map[string]*berthv1.HealthProblem, wanted []*berthv1.HealthProblem) {
	present = map[string]*berthv1.HealthProblem{}
	used, excess, more := 0, 0, feature.Problem{Kind: t.ref.GetKind(), Namespace: t.ref.GetNamespace(), Name: t.ref.GetName(), Check: "more", NextStep: "berth health"}
	for id := range announced {
		used += len(id) + entryBytes
	}
	isNew := func(p *berthv1.HealthProblem) bool {
		return announced[p.GetId()] != resource.Critical && announced[p.GetId()] != p.GetSeverity()
	}
	for _, f := range findings {
		critical, size := f.GetSeverity() == resource.Critical, len(f.GetId())+entryBytes
		switch present[f.GetId()] = f.HealthProblem; {
		case f.settling, f.GetSilencedBy() != "", !isNew(f.HealthProblem), f.GetId() == t.ref.Key()+"/ready":
		case spec.GetSeverity() != resource.Warning && spec.GetSeverity() != f.GetSeverity():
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
