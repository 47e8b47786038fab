package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/internal/lib/invisible"
	"github.com/berthd/berth/internal/lib/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// costShare limits the time that surveys take to one part in this many.
	costShare = 20
	// maxReuse limits the age of a result, if a survey was slow because it waited.
	maxReuse = 30 * time.Second
	// maxText bounds the characters of each text of a problem.
	maxText = 400
)

// finding is a problem, which may be settling.
type finding struct {
	*berthv1.HealthProblem
	settling bool
}

// survey holds all problems at one moment, worst first. It is shared, and must not be modified.
type survey struct {
	findings []finding
	silences []silence
	// incomplete is set if a source has failed, so that the absence of a problem proves nothing.
	incomplete bool
	expires    time.Time
}

// survey returns the current problems. The result of a costly survey is reused for a while.
func (s *service) survey(ctx context.Context) *survey {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.latest != nil && time.Now().Before(s.latest.expires) {
		return s.latest
	}
	r := &feature.Report{View: s.Store.View(), Now: time.Now(), Leading: s.changes.leading(), Times: s.changes.of}
	next := &survey{silences: activeSilences(r.View, r.Now)}
	for _, find := range s.finders() {
		if err := panics.Catch(s.Log, panics.Controller, func() { find(context.WithoutCancel(ctx), r) }); err != nil {
			r.Incomplete = true
			r.Add(feature.Problem{Kind: "cluster", Check: "checks", Summary: "has an unknown state, because a check has failed", Cause: err.Error(), NextStep: "see the leader's log"})
		}
	}
	next.incomplete = r.Incomplete
	next.findings, next.expires = findingsOf(r.Problems), time.Now().Add(min(costShare*time.Since(r.Now), maxReuse))
	s.latest = next
	return next
}

// finders returns the sources, and the default for each kind that none of them reports.
func (s *service) finders() (all []func(context.Context, *feature.Report)) {
	var covered []string
	for _, source := range s.sources {
		if covered = append(covered, source.Kinds...); source.Find != nil {
			all = append(all, source.Find)
		}
		for _, find := range source.OldDefaults {
			all = append(all, func(_ context.Context, r *feature.Report) { find(r) })
		}
	}
	for _, kind := range resource.Kinds() {
		if !slices.Contains(covered, kind.About().Name) {
			all = append(all, func(_ context.Context, r *feature.Report) { r.Unready(kind.About(), nil) })
		}
	}
	return all
}

// OldDefaults returns the problems of the objects that still run under an unsafe default of an earlier release.
func OldDefaults(features []feature.Feature, view *state.View, now time.Time) (all []*berthv1.HealthProblem) {
	r := &feature.Report{View: view, Now: now}
	for _, f := range features {
		for _, find := range f.Health.OldDefaults {
			find(r)
		}
	}
	for _, f := range findingsOf(r.Problems) {
		all = append(all, f.HealthProblem)
	}
	return all
}

// findingsOf returns the worst problem of each ID, worst first.
func findingsOf(problems []feature.Problem) (all []finding) {
	shown := map[[2]string]bool{}
	for _, p := range problems {
		if !p.Settling && p.Check == feature.CheckReady {
			shown[[2]string{p.Namespace, p.Kind + "/" + p.Name}] = true
		}
	}
	for _, p := range problems {
		all = append(all, finding{problemOf(p), p.Settling || shown[[2]string{p.Namespace, p.Owner}]})
	}
	rank := func(f finding) int {
		if f.settling {
			return 2
		} else if f.GetSeverity() == healthkind.Warning {
			return 1
		}
		return 0
	}
	// The problems of the cluster come first, because they cause those of namespaces.
	slices.SortStableFunc(all, func(a, b finding) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetId(), b.GetId()))
	})
	seen := map[string]bool{}
	return slices.DeleteFunc(all, func(f finding) bool {
		duplicate := seen[f.GetId()]
		seen[f.GetId()] = true
		return duplicate
	})
}

func problemOf(p feature.Problem) *berthv1.HealthProblem {
	out := &berthv1.HealthProblem{
		Severity: healthkind.Warning, Kind: p.Kind, Namespace: p.Namespace, Name: oneLine(p.Name), Check: oneLine(strings.ReplaceAll(p.Check, "/", ":")),
		Cause: oneLine(p.Cause), NextStep: oneLine(p.NextStep), Group: oneLine(p.Group), SilencedBy: p.SilencedBy,
	}
	out.Id, out.Summary = strings.Join([]string{p.Kind, p.Namespace, out.GetName(), out.GetCheck()}, "/"), oneLine(subject(out)+" "+p.Summary)
	if p.Critical {
		out.Severity = healthkind.Critical
	}
	if !p.Since.IsZero() {
		out.Since = timestamppb.New(p.Since)
	}
	return out
}

// resolved describes a problem of which only the ID and the severity are known.
func resolved(id, severity string) *berthv1.HealthProblem {
	p := &berthv1.HealthProblem{Id: id, Severity: severity}
	p.Kind, id, _ = strings.Cut(id, "/")
	p.Namespace, id, _ = strings.Cut(id, "/")
	last := strings.LastIndex(id, "/") // a name may contain slashes
	p.Name, p.Check = id[:max(last, 0)], id[last+1:]
	p.Summary = fmt.Sprintf("%s (%s)", subject(p), p.GetCheck())
	return p
}

// subject names a problem's object, such as "job shop/web".
func subject(p *berthv1.HealthProblem) string {
	return strings.TrimSpace(p.GetKind() + " " + strings.Trim(p.GetNamespace()+"/"+p.GetName(), "/"))
}

// oneLine shortens users' text, makes it valid UTF-8, and replaces what terminals and headers would interpret.
func oneLine(text string) string { return strings.TrimSpace(invisible.Line(text, maxText)) }

// of returns the problems that an audience sees, with the silences that apply to it.
func (s *survey) of(a audience) (selected []finding) {
	cluster := a.cluster()
	for _, f := range s.findings {
		// Without a leader, every list may be outdated.
		if !a.sees(f.GetKind(), f.GetNamespace()) && (f.GetKind() != "cluster" || f.GetCheck() != feature.CheckLeader) {
			continue
		}
		if i := slices.IndexFunc(s.silences, func(x silence) bool { return x.matches(f.HealthProblem, cluster) }); i >= 0 {
			f.HealthProblem = proto.CloneOf(f.HealthProblem)
			f.SilencedBy = s.silences[i].namespace + "/" + s.silences[i].name
		}
		selected = append(selected, f)
	}
	return selected
}
