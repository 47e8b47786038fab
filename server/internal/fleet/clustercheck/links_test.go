package clustercheck

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// outcomesOf runs a ring of hosts, and returns their outcomes and the number of tests.
func outcomesOf(hosts int, test func(a, b int) *result) (outcomes []string, tests int) {
	measure := func(links []link) []link {
		for i, l := range links {
			links[i].result, tests = test(l.a, l.b), tests+1
		}
		return links
	}
	links := measure(ring(hosts))
	s := standingsOf(hosts, append(links, measure(standingsOf(hosts, links).retries())...))
	for host := range hosts {
		if r := s.verdict(host); r != nil {
			outcomes = append(outcomes, r.outcome.String())
		}
	}
	return outcomes, tests
}

// linkOf returns a test in which each host is healthy (.), broken (x), slow (s) or busy (b).
func linkOf(hosts string) func(a, b int) *result {
	return func(a, b int) *result {
		switch pair := string([]byte{hosts[a], hosts[b]}); {
		case strings.Contains(pair, "b"):
			return skipped("busy")
		case strings.Contains(pair, "x"):
			return failed("broken")
		case strings.Contains(pair, "s"):
			return &result{outcome: berthv1.CheckResult_ok, value: 1}
		}
		return &result{outcome: berthv1.CheckResult_ok, value: 25}
	}
}

func TestFaultIsAttributed(t *testing.T) {
	for hosts, want := range map[string]string{
		".":       "[]",
		"..":      "[ok ok]",
		".x":      "[failed failed]",
		"..x":     "[ok ok failed]",
		"xxx":     "[failed failed failed]",
		"..s":     "[ok ok slow]",
		"sss":     "[ok ok ok]",
		"..b":     "[ok ok skipped]",
		"x.x...":  "[failed ok failed ok ok ok]",
		"b.b...":  "[skipped ok skipped ok ok ok]",
		"s.s....": "[slow ok slow ok ok ok ok]",
	} {
		if got, _ := outcomesOf(len(hosts), linkOf(hosts)); fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", hosts, got, want)
		}
	}
}

func TestFaultOfOnePairCountsAgainstBoth(t *testing.T) {
	got, _ := outcomesOf(4, func(a, b int) *result {
		if a+b == 1 {
			return failed("filtered")
		}
		return passed("ok")
	})
	if fmt.Sprint(got) != "[failed failed ok ok]" {
		t.Errorf("got %v", got)
	}
}

// Two neighbours are healthy, so that there is a host that is known to work.
func TestExactlyTheBrokenHostsFailWithLinearWork(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		hosts := ".." + rapid.StringMatching(`[.x]{1,60}`).Draw(t, "hosts")
		outcomes, tests := outcomesOf(len(hosts), linkOf(hosts))
		for i, outcome := range outcomes {
			if (outcome == "failed") != (hosts[i] == 'x') {
				t.Fatalf("host %d of %s is %s", i, hosts, outcome)
			}
		}
		if len(outcomes) != len(hosts) || tests > 2*len(hosts) {
			t.Fatalf("%d results and %d tests for %d hosts", len(outcomes), tests, len(hosts))
		}
	})
}
