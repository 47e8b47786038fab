package bench

import (
	"context"
	"fmt"
	"slices"
)

// historyRounds is the number of pairs of runs in CompareHistory.
const historyRounds = 5

// HistoryCost compares runs in which the servers keep a history with runs in which they do not.
type HistoryCost struct {
	Without []*Result `json:"without_history"`
	With    []*Result `json:"with_history"`
}

// CompareHistory alternates between runs without and with the history.
func (p Plane) CompareHistory(ctx context.Context) (c HistoryCost, err error) {
	p.loadOnly = true
	for range historyRounds {
		for _, results := range []*[]*Result{&c.Without, &c.With} {
			p.noRecord = results == &c.Without
			result, err := p.Run(ctx)
			if err != nil {
				return c, err
			}
			*results = append(*results, result)
		}
	}
	return c, nil
}

// String returns a table of the pairs of runs, and the medians of their ratios.
func (c HistoryCost) String() string {
	text := "durable/s without  with history  ratio  ratio per CPU second\n"
	var rates, perCPU []float64
	for i, with := range c.With {
		without := c.Without[i]
		rates, perCPU = append(rates, with.AllocsPerSecond/without.AllocsPerSecond), append(perCPU, with.AllocsPerCPUSecond/without.AllocsPerCPUSecond)
		text += fmt.Sprintf("%17.0f %13.0f %5.2fx %20.2fx\n", without.AllocsPerSecond, with.AllocsPerSecond, rates[i], perCPU[i])
	}
	slices.Sort(rates)
	slices.Sort(perCPU)
	return text + fmt.Sprintf("median ratio %.2fx, per CPU second %.2fx\n", rates[len(rates)/2], perCPU[len(perCPU)/2])
}
