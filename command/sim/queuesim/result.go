package queuesim

import (
	"slices"
	"time"
)

// Result holds the outcome of one workload under each policy.
type Result struct {
	Config
	Policies []Outcome `json:"policies"`
}

// Outcome holds the results of one policy.
type Outcome struct {
	Policy string `json:"policy"`
	// UtilisationPercent is the share of GPU time in use until the last job arrives. It excludes
	// the final period in which the queue drains.
	UtilisationPercent float64 `json:"utilisation_percent"`
	Sizes              []Waits `json:"sizes"`
	// SharePercent is the part of that GPU time that each namespace got.
	SharePercent map[string]float64 `json:"share_percent"`
}

// Waits holds the waiting times of the jobs of one size, in seconds.
type Waits struct {
	// Instances is above 1 for gangs. GPUs counts all instances.
	Instances int `json:"instances"`
	GPUs      int `json:"gpus"`
	Jobs      int `json:"jobs"`
	// Pending counts the jobs that are still waiting when the last job arrives.
	Pending int     `json:"pending_at_last_arrival"`
	Started int     `json:"started"`
	P50     float64 `json:"wait_p50_seconds"`
	P90     float64 `json:"wait_p90_seconds"`
	P99     float64 `json:"wait_p99_seconds"`
	Max     float64 `json:"wait_max_seconds"`
}

func summarize(policy string, cfg *Config, jobs []*job, started map[*job]time.Duration) Outcome {
	end, busy := jobs[len(jobs)-1].submit, 0.0
	all, waits := make([]Waits, len(sizes)), make([][]time.Duration, len(sizes))
	shares := map[string]float64{}
	for _, j := range jobs {
		w := &all[j.size]
		w.Instances, w.GPUs, w.Jobs = sizes[j.size].instances, j.gpus(), w.Jobs+1
		start, ok := started[j]
		if !ok || start > end {
			w.Pending++
		}
		if ok {
			waits[j.size] = append(waits[j.size], start-j.submit)
			held := float64(j.gpus()) * float64(min(start+j.runTime, end)-min(start, end))
			busy, shares[j.Namespace] = busy+held, shares[j.Namespace]+held
		}
	}
	for i, sorted := range waits {
		slices.Sort(sorted)
		w := &all[i]
		w.Started, w.P50, w.P90, w.P99, w.Max = len(sorted), percentile(sorted, 50), percentile(sorted, 90), percentile(sorted, 99), percentile(sorted, 100)
	}
	for namespace, held := range shares {
		shares[namespace] = 100 * held / max(busy, 1)
	}
	return Outcome{Policy: policy, SharePercent: shares, UtilisationPercent: 100 * busy / (float64(cfg.Nodes*gpusPerNode) * float64(max(end, 1))),
		Sizes: slices.DeleteFunc(all, func(w Waits) bool { return w.Jobs == 0 })}
}

// percentile returns the nearest-rank percentile in whole seconds, or 0 for no values.
func percentile(sorted []time.Duration, p int) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[(len(sorted)*p+99)/100-1].Round(time.Second).Seconds()
}
