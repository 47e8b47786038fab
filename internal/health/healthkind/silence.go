package healthkind

import (
	"cmp"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Silence is the kind "silence". The servers check its schedule.
var Silence = &resource.Kind[*berthv1.Silence]{
	Info: resource.Info{
		Name: "silence", Description: "Keeps notifications from sending problems, once or in a recurring maintenance window.",
		Scope: resource.Namespaced, Since: 4, Read: "read", Write: "submit", OperatorField: "scope",
	},
	Example:  &berthv1.Silence{Match: []string{"job/*"}, Until: "2030-01-31T22:00:00Z", Comment: "database upgrade"},
	Validate: validateSilence,
	Columns: []resource.Column[*berthv1.Silence]{
		{Title: "match", Value: func(s *berthv1.Silence) string { return resource.Join(s.GetMatch()) }},
		{Title: "scope", Value: func(s *berthv1.Silence) string { return cmp.Or(s.GetScope(), "namespace") }},
		{Title: "until", Value: (*berthv1.Silence).GetUntil},
		{Title: "schedule", Value: (*berthv1.Silence).GetSchedule},
	},
}

func validateSilence(s *berthv1.Silence) error {
	var bounds [2]time.Time
	for i, f := range [][2]string{{"from", s.GetFrom()}, {"until", s.GetUntil()}} {
		var err error
		if bounds[i], err = time.Parse(time.RFC3339, f[1]); err != nil && f[1] != "" {
			return resource.Invalid(f[0], "invalid time %.80q", f[1]).WithRemedy(`use RFC 3339, such as "2030-01-31T22:00:00Z"`)
		}
	}
	for _, pattern := range s.GetMatch() {
		if !strings.Contains(pattern, "*") && strings.Count(pattern, "/") < 3 {
			return resource.Invalid("match", "%.80q matches no problem", pattern).WithRemedy(`use "KIND/NAMESPACE/NAME/CHECK" with "*" for any text, such as "node//n1/*"`)
		}
	}
	switch recurring := s.GetSchedule() != ""; {
	case !recurring && s.GetUntil() == "":
		return resource.Invalid("until", "the silence has no end").WithRemedy("set until, or schedule and duration")
	case s.GetUntil() != "" && !bounds[0].Before(bounds[1]):
		return resource.Invalid("until", "until must be after from")
	case recurring != (s.GetDuration() != nil):
		return resource.Invalid("duration", "schedule and duration must be set together")
	case !recurring && s.GetTimeZone() != "":
		return resource.Invalid("time_zone", "time_zone has no effect without a schedule")
	}
	return cmp.Or(resource.CheckLength("match", len(s.GetMatch()), maxPatterns), resource.MatchAll("match", wildcard, "node//n1/*", s.GetMatch()...),
		resource.CheckPeriod("duration", s.GetDuration(), time.Minute, 7*24*time.Hour))
}
