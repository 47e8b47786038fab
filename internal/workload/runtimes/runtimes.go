// Package runtimes estimates how long a batch job will run, from the run times of similar jobs.
// Jobs of different namespaces are never similar.
package runtimes

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Kind is what makes jobs similar.
type Kind struct {
	// Namespace and NamespaceID tell a namespace from an earlier one of the same name.
	Namespace, NamespaceID string
	User                   string
	// Name is the job's name without digits, so that train-1 and train-2 have the same one.
	Name string
	// Limit is the job's max_run_time, or zero.
	Limit time.Duration
}

// KindOf returns the kind of a job. user is an ID.
func KindOf(job *berthv1.Job, namespaceID, user string) Kind {
	name := strings.Map(func(r rune) rune {
		if unicode.IsDigit(r) {
			return -1
		}
		return r
	}, cmp.Or(job.GetSlurm().GetOptions().GetName(), job.GetParent(), job.GetName()))
	return Kind{Namespace: job.GetNamespace(), NamespaceID: namespaceID, User: user, Name: name, Limit: job.GetMaxRunTime().AsDuration()}
}

// RunsOnce reports whether all instances of a job run at the same time, so that the job's run time
// is that of each instance.
func RunsOnce(job *berthv1.Job) bool {
	groups := job.GetGroups()
	return job.GetGang() || len(groups) == 1 && (groups[0].GetGang() || groups[0].GetCount() <= 1)
}

// Sample is the run time of a finished job or instance.
type Sample struct {
	Kind
	RunTime time.Duration
}

// key is the part of a Kind that one level of similarity compares.
type key struct {
	level int
	Kind
}

// keys returns the keys of a kind, from the closest similarity to the loosest.
func (k Kind) keys() (keys [4]key) {
	keys[0] = key{0, k}
	k.Limit = 0
	keys[1] = key{1, k}
	k.Name = ""
	keys[2] = key{2, k}
	k.User = ""
	keys[3] = key{3, k}
	return keys
}

// Recent is how many of the newest similar samples an estimate uses.
const Recent = 32

// Estimator estimates run times.
type Estimator struct{ samples map[key][]*Sample }

// New returns an Estimator for samples that are ordered from oldest to newest.
func New(samples []Sample) *Estimator {
	e := &Estimator{samples: map[key][]*Sample{}}
	for i := range slices.Backward(samples) {
		for _, k := range samples[i].keys() {
			if samples[i].RunTime > 0 && len(e.samples[k]) < Recent {
				e.samples[k] = append(e.samples[k], &samples[i])
			}
		}
	}
	return e
}

// Estimate returns the total run time of a job that has run for elapsed, at most its limit. It uses
// the most similar jobs that ran longer than elapsed. Without any, the estimate is the limit. A job
// without a limit gets twice elapsed if it has outrun all others, and zero if there are none.
func (e *Estimator) Estimate(kind Kind, elapsed time.Duration) time.Duration {
	known := false
	for _, k := range kind.keys() {
		known = known || len(e.samples[k]) > 0
		if estimate := predict(e.samples[k], kind.Limit, elapsed); estimate > 0 {
			return min(estimate, cmp.Or(kind.Limit, estimate))
		}
	}
	if kind.Limit == 0 && known {
		return 2 * elapsed
	}
	return kind.Limit
}

// predict returns the median of the predictions above elapsed, or zero. Some users repeat a run
// time whatever the limit, and others use the same part of each limit. predict assumes whichever
// fits the samples better.
func predict(samples []*Sample, limit, elapsed time.Duration) time.Duration {
	var same, scaled []float64
	for _, s := range samples {
		same = append(same, float64(s.RunTime))
		if limit > 0 && s.Limit > 0 {
			scaled = append(scaled, float64(limit)*min(1, float64(s.RunTime)/float64(s.Limit)))
		}
	}
	predictions := same
	if len(scaled) > 0 && spread(scaled) <= spread(same) {
		predictions = scaled
	}
	predictions = slices.DeleteFunc(predictions, func(d float64) bool { return d <= float64(elapsed) })
	if len(predictions) == 0 {
		return 0
	}
	return time.Duration(min(median(predictions), float64(maxEstimate)))
}

// maxEstimate keeps an estimate within the range of a time.Duration.
const maxEstimate = 100 * 365 * 24 * time.Hour

// median sorts values, and returns the middle one.
func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

// spread returns the mean logarithmic distance of values from their median.
func spread(values []float64) float64 {
	middle, sum := median(values), 0.0
	for _, v := range values {
		sum += math.Abs(math.Log(v / middle))
	}
	return sum / float64(len(values))
}
