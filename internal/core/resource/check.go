package resource

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Join formats a list for a table cell or a message.
func Join(values []string) string { return strings.Join(values, ",") }

// Invalid returns the error for a field whose value is never valid.
func Invalid(field, format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, field, format, args...)
}

// Conflict returns the error for a field whose value conflicts with another object.
func Conflict(field, format string, args ...any) *problem.Error {
	return problem.New(problem.Conflict, field, format, args...)
}

// CheckList checks a list's length and each element, and refuses duplicates.
func CheckList(field string, list []string, limit int, remedy string, check func(string) error) error {
	if err := CheckLength(field, len(list), limit); err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, text := range list {
		if err := check(text); err != nil {
			return Invalid(field, "%w", err).WithRemedy("%s", remedy)
		}
		if seen[text] {
			return Invalid(field, "%.80q is listed twice", text)
		}
		seen[text] = true
	}
	return nil
}

// CheckLength refuses a list of n entries that exceeds its limit.
func CheckLength(field string, n, limit int) error {
	if n > limit {
		return Invalid(field, "there are %d entries; the limit is %d", n, limit)
	}
	return nil
}

// CheckNames checks references to other resources.
func CheckNames(field string, limit int, names ...string) error {
	return CheckList(field, names, limit, "use lower-case letters, digits and hyphens, without a namespace", func(name string) error {
		if !ValidName.MatchString(name) {
			return fmt.Errorf("invalid name %.80q", name)
		}
		return nil
	})
}

// CheckOptionalName is like checkNames for one name that may be empty.
func CheckOptionalName(field, name string) error { return CheckNames(field, 1, cmp.Or(name, "unset")) }

// Parses adapts a parser to checkList.
func Parses[T any](parse func(string) (T, error)) func(string) error {
	return func(text string) error {
		_, err := parse(text)
		return err
	}
}

// Abridge joins the first values of a list.
func Abridge(values []string) string {
	const shown = 4
	if len(values) > shown {
		return fmt.Sprintf("%s and %d more", Join(values[:shown]), len(values)-shown)
	}
	return Join(values)
}

var dnsLabel = Pattern(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// IsLabel reports whether text is a DNS label in lower case.
func IsLabel(text string) bool { return dnsLabel.MatchString(text) }

// CheckRegion returns an error unless a cluster with this region can have peers.
func CheckRegion(region string) error {
	if !IsLabel(region) || region == "node" || region == "addr" {
		return Invalid("region", "region %.80q cannot be part of a service's DNS name", region).
			WithRemedy(`use up to 63 lower-case letters, digits and inner hyphens, other than "node" and "addr"`)
	}
	return nil
}

// CheckHostPort returns an error unless text is a host name or an IP address with a port.
func CheckHostPort(text string) error {
	host, port, _ := strings.Cut(text, ":")
	n, badPort := strconv.ParseUint(port, 10, 16)
	if ip, _ := netip.ParseAddrPort(text); ip.Port() == 0 && (badPort != nil || n == 0 || !berthv1.IsDomainName(host)) {
		return fmt.Errorf("invalid address %.80q", text)
	}
	return nil
}

// CheckRunTimes checks the fields default_run_time and max_run_time, which may be nil, against the bounds of a job's limit.
func CheckRunTimes(byDefault, longest *durationpb.Duration) error {
	const tenYears = 10 * 365 * 24 * time.Hour
	if err := cmp.Or(CheckPeriod("default_run_time", byDefault, time.Second, tenYears), CheckPeriod("max_run_time", longest, time.Second, tenYears)); err != nil {
		return err
	}
	if longest != nil && byDefault.AsDuration() > longest.AsDuration() {
		return Invalid("default_run_time", "%s is longer than max_run_time (%s)", byDefault.AsDuration(), longest.AsDuration()).WithRemedy("shorten default_run_time")
	}
	return nil
}

// CheckPeriod checks the bounds of a duration, which may be nil.
func CheckPeriod(field string, d *durationpb.Duration, least, most time.Duration) error {
	if d != nil && (d.AsDuration() < least || d.AsDuration() > most) {
		return Invalid(field, "%s is not between %s and %s", d.AsDuration(), least, most)
	}
	return nil
}

// CheckHost checks a DNS name in lower case. With wildcard, the name may start with "*.".
func CheckHost(host string, wildcard bool) error {
	name := host
	if wildcard {
		name = strings.TrimPrefix(host, "*.")
	}
	if len(host) > 253 || !hostName.MatchString(name) {
		return fmt.Errorf("invalid host name %.80q", host)
	}
	return nil
}

// MaxItems limits each list in a pool.
const MaxItems = 512

// MatchAll returns an error unless the values match a pattern and differ from each other.
func MatchAll(field string, pattern Pattern, example string, values ...string) error {
	if len(values) > MaxItems {
		return problem.New(problem.Invalid, field, "the list has %d items; the limit is %d", len(values), MaxItems)
	}
	for i, value := range values {
		if !pattern.MatchString(value) || slices.Contains(strings.Split(value, "/"), "..") {
			return problem.New(problem.Invalid, field, "invalid value %.80q", value).WithRemedy("use a value such as %q", example)
		}
		if slices.Contains(values[:i], value) {
			return problem.New(problem.Invalid, field, "%q is listed twice", value)
		}
	}
	return nil
}
