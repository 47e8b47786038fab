package queuesim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
)

// Under overload, holds start every gang sooner than the greedy order does in its worst case, and
// cost at most 5 % of its utilisation.
func TestHoldsBoundWaitsAndKeepUtilisation(t *testing.T) {
	result, err := Run(t.Context(), Config{Nodes: 48, Jobs: 1500, Load: 1.1, Namespaces: 3, Limited: 0.5, Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	fifo, greedy := result.Policies[1], result.Policies[2]
	for _, p := range result.Policies {
		if p.UtilisationPercent < 0.95*greedy.UtilisationPercent || p.UtilisationPercent > 100 {
			t.Errorf("%s: utilisation %.1f %%, greedy %.1f %%", p.Policy, p.UtilisationPercent, greedy.UtilisationPercent)
		}
		for _, w := range p.Sizes {
			if w.Started != w.Jobs {
				t.Errorf("%s: %d of %d jobs of %d GPUs started", p.Policy, w.Started, w.Jobs, w.GPUs)
			}
		}
	}
	if largest := len(sizes) - 1; fifo.Sizes[largest].Max >= greedy.Sizes[largest].Max {
		t.Errorf("longest wait of the largest gangs: %v s, greedy %v s", fifo.Sizes[largest].Max, greedy.Sizes[largest].Max)
	}
}

func TestRunStopsWhenCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, Config{Nodes: 1, Jobs: 10, Load: 1, Namespaces: 1}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestSummarize(t *testing.T) {
	jobs := []*job{{size: 3, runTime: time.Hour}, {size: 0, submit: time.Minute, runTime: time.Hour}, {size: 0, submit: 2 * time.Hour, runTime: time.Hour}}
	got := summarize("test", &Config{Nodes: 1}, jobs, map[*job]time.Duration{jobs[0]: 0, jobs[1]: time.Hour, jobs[2]: 3 * time.Hour})
	want := Waits{Instances: 1, GPUs: 1, Jobs: 2, Pending: 1, Started: 2, P50: 3540, P90: 3600, P99: 3600, Max: 3600}
	if got.UtilisationPercent != 100*9.0/16 || len(got.Sizes) != 2 || got.Sizes[0] != want {
		t.Errorf("got %+v", got)
	}
}

// A team that has had the whole cluster for three half-lives gets less than under plain fair
// share, and the other team uses what it leaves. One gang can be a fifth of a small run's GPU time,
// so the share is compared as a mean over the seeds. Utilisation is compared for each.
func TestPastUseLowersAShareAndKeepsUtilisation(t *testing.T) {
	suite.Full(t)
	for _, size := range []struct{ nodes, jobs, seeds int }{{16, 800, 20}, {32, 1500, 4}} {
		var before, after float64
		for seed := 1; seed <= size.seeds; seed++ {
			fair, past := comparePastUse(t, &Config{
				Nodes: size.nodes, Jobs: size.jobs, Load: 3, Namespaces: 2, Limited: 0.5, Seed: uint64(seed), HalfLife: 24 * time.Hour, PastUse: 72 * time.Hour,
			})
			before, after = before+fair, after+past
		}
		if t.Logf("%d nodes: %.2fx of the share", size.nodes, after/before); after > 0.85*before || after == 0 {
			t.Errorf("%d nodes: want at most 0.85x of the share", size.nodes)
		}
	}
}

// comparePastUse checks the utilisation, and returns the first team's share without and with past use.
func comparePastUse(t *testing.T, cfg *Config) (before, after float64) {
	jobs, err := generate(cfg)
	if err != nil {
		t.Fatal(err)
	}
	fair, fairErr := simulate(t.Context(), policies[0], cfg, jobs)
	past, pastErr := simulate(t.Context(), pastUsePolicy, cfg, jobs)
	if err := errors.Join(fairErr, pastErr); err != nil {
		t.Fatal(err)
	}
	before, after = fair.SharePercent["team-1"], past.SharePercent["team-1"]
	name, ratio, largest := fmt.Sprintf("%d nodes, seed %d", cfg.Nodes, cfg.Seed), past.UtilisationPercent/fair.UtilisationPercent, len(past.Sizes)-1
	t.Logf("%s: share %.1f %% -> %.1f %%, utilisation %.1f %% -> %.1f %% (%.2fx), longest wait of the largest gangs %.1f h -> %.1f h",
		name, before, after, fair.UtilisationPercent, past.UtilisationPercent, ratio, fair.Sizes[largest].Max/3600, past.Sizes[largest].Max/3600)
	if ratio < 0.95 {
		t.Errorf("%s: want at least 0.95x of the utilisation", name)
	}
	for _, w := range past.Sizes {
		if w.Started != w.Jobs {
			t.Errorf("%s: %d of %d jobs of %d GPUs started", name, w.Started, w.Jobs, w.GPUs)
		}
	}
	return before, after
}
