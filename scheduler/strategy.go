package scheduler

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// strategy is a job's placement strategy.
type strategy struct {
	own  bool // the job specifies kind; otherwise the cluster's strategy applies
	kind berthv1.SchedulerConfig_Strategy
}

func compileStrategy(s string) (strategy, error) {
	if s == "" {
		return strategy{}, nil
	}
	kind, ok := berthv1.SchedulerConfig_Strategy_value[s]
	if !ok {
		return strategy{}, problem.New(problem.Invalid, "strategy", "must be \"binpack\" or \"spread\", got %q", s)
	}
	return strategy{own: true, kind: berthv1.SchedulerConfig_Strategy(kind)}, nil
}

// of returns the job's own strategy if it has one, and otherwise the cluster's strategy.
func (s strategy) of(cluster berthv1.SchedulerConfig_Strategy) berthv1.SchedulerConfig_Strategy {
	if s.own {
		return s.kind
	}
	return cluster
}
