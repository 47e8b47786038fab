// Package workloadkind declares the kinds of the feature workload:
// sidecars, admission webhooks, metrics sources, idle GPU policies, time shares and workload defaults.
package workloadkind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		AdmissionWebhook,
		IdleGPUPolicy,
		MetricsSource,
		Sidecar,
		TimeShare,
		WorkloadDefaults,
	}
}
