package panics

import (
	"log/slog"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/problem"
)

func TestCatch(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(Collector(Runner))
	count := func() float64 {
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		return families[0].GetMetric()[0].GetCounter().GetValue()
	}
	var out strings.Builder
	log, before := slog.New(slog.NewTextHandler(&out, nil)), count()
	if err := Catch(log, Runner, func() {}); err != nil || count() != before || out.Len() > 0 {
		t.Fatalf("without a panic: error %v, count %v, log %q", err, count()-before, out.String())
	}

	err := Catch(log, Runner, func() { panic("x" + strings.Repeat("é", maxText)) }, "alloc", "a1")
	if reason := problem.From(err).Reason; !problem.Is(err, problem.Internal) || len(reason) > 2*maxText || !utf8.ValidString(reason) {
		t.Errorf("error: %q", err)
	}
	if count() != before+1 {
		t.Errorf("counted %v panics, want 1", count()-before)
	}
	if !strings.Contains(out.String(), "alloc=a1") || !strings.Contains(out.String(), "panics_test.go") {
		t.Errorf("the log lacks the attributes or the stack: %s", out.String())
	}
}
