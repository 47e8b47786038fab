package imagepolicy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/image/imagekind"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// scanTimeout limits one check of all existing jobs. Images that were not reached count as violations.
const scanTimeout = 5 * time.Minute

// Controller returns the controller that counts the existing jobs that violate each policy. It
// never changes a job.
func (c *Checker) Controller(l controllers.Leader) *controller.Controller[controller.Key] {
	return controllers.ForKind[*berthv1.ImagePolicy]{
		Kind: imagekind.ImagePolicy, Name: "image_policy",
		Apply: func(ctx context.Context, r *berthv1.Resource, p *berthv1.ImagePolicy, status *berthv1.ResourceStatus) (time.Duration, error) {
			if r.GetStatus().GetObservedGeneration() != r.GetGeneration() {
				// The policy is in effect already, so its readiness does not wait for registries.
				status.Details = nil
				return time.Millisecond, nil
			}
			ctx, cancel := context.WithTimeout(ctx, scanTimeout)
			var wg sync.WaitGroup
			defer wg.Wait()
			defer cancel()
			wg.Go(func() { cancelOnChange(ctx, cancel, l.Store, r) })
			if result := c.scan(ctx, l.Store.View(), r.GetName(), p); !errors.Is(ctx.Err(), context.Canceled) {
				status.Details = resource.Encode(result)
			}
			return 0, nil
		},
	}.Controller(l)
}

// cancelOnChange ends a scan when its policy is changed or deleted.
func cancelOnChange(ctx context.Context, cancel func(), store *state.Store, r *berthv1.Resource) {
	for delay.Sleep(ctx, time.Second) == nil {
		if now := store.View().Resource(r.Ref()); now.GetSpecRevision() != r.GetSpecRevision() || now.GetDeleteTime() != nil {
			cancel()
		}
	}
}

func (c *Checker) scan(ctx context.Context, view *state.View, name string, p *berthv1.ImagePolicy) *berthv1.ImagePolicyStatus {
	status := &berthv1.ImagePolicyStatus{}
	var uses []Use
	for job := range view.Jobs("", "") {
		if builtIn(job) || len(p.GetNamespaces()) > 0 && !slices.Contains(p.GetNamespaces(), job.GetNamespace()) {
			continue
		}
		if found := Uses(view, job); len(found) > 0 {
			status.Jobs++
			uses = append(uses, found...)
		}
	}
	violating := map[string]bool{}
	for _, u := range c.Check(ctx, view, uses, name) {
		violating[state.JobKey(u.GetNamespace(), u.GetJob())] = true
	}
	status.ViolatingJobs = uint32(len(violating))
	status.Summary = fmt.Sprintf("%d of %d", status.GetViolatingJobs(), status.GetJobs())
	return status
}

var violatingMetric = prometheus.NewDesc("berth_image_policy_violating_jobs",
	"Active jobs that violated an image policy, or could not be checked, at its latest check.", []string{"policy", "mode"}, nil)

// StatusCollector exports the status of the policies in a view.
type StatusCollector struct{ View *state.View }

// Describe implements prometheus.Collector.
func (StatusCollector) Describe(ch chan<- *prometheus.Desc) { ch <- violatingMetric }

// Collect implements prometheus.Collector.
func (c StatusCollector) Collect(ch chan<- prometheus.Metric) {
	for r := range c.View.Resources(imagekind.ImagePolicy.Name, "") {
		status := &berthv1.ImagePolicyStatus{}
		if details := r.GetStatus().GetDetails(); details != nil && resource.Decode(details, status) == nil {
			ch <- prometheus.MustNewConstMetric(violatingMetric, prometheus.GaugeValue, float64(status.GetViolatingJobs()), r.GetName(), imagekind.ImagePolicy.Spec(r).GetMode())
		}
	}
}
