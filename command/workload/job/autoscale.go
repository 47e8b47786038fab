package job

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// showScalingStatus prints the autoscaler's current decisions and the past changes, with their inputs.
func showScalingStatus(ctx context.Context, a *cli.App, c *client.Client, job string) error {
	r, err := c.Jobs.ListScalingEvents(ctx, &berthv1.ListScalingEventsRequest{Job: job})
	if err != nil {
		return err
	}
	return a.Show(r, func() {
		if len(r.GetDecisions()) == 0 {
			a.Printf("Job %s has no running group with scaling targets or schedules.\n", job)
		}
		for _, d := range r.GetDecisions() {
			printDecision(a, d)
			for _, in := range d.GetInputs() {
				a.Printf("  %s\n", formatScalingInput(in))
			}
		}
		if len(r.GetEvents()) > 0 {
			a.Printf("\nChanges, newest first:\n")
		}
		for _, e := range r.GetEvents() {
			reason := ui.OneLine(e.GetReason())
			if !e.GetAutomatic() {
				reason = strings.TrimSuffix("berth job scale: "+reason, ": ")
			}
			a.Printf("  %s  %s  %d -> %d%s  %s\n", ui.Ago(e.GetTime()), e.GetGroup(), e.GetPrevious(), e.GetCount(), formatStandbyCount(e.GetStandbyCount()), reason)
			for _, in := range e.GetInputs() {
				a.Printf("    %s\n", a.Paint(ui.Faint, formatScalingInput(in)))
			}
		}
	})
}

func printDecision(a *cli.App, d *berthv1.ScalingDecision) {
	bounds, style := fmt.Sprintf("%d to %d", d.GetMin(), d.GetMax()), ui.Plain
	if d.GetSchedule() != "" {
		bounds += ", schedule " + d.GetSchedule()
	}
	if d.GetAtMax() || d.GetMetricsMissing() {
		style = ui.Warn
	}
	a.Printf("%s is autoscaled to %d%s (%s): %s\n", d.GetGroup(), d.GetCount(), formatStandbyCount(d.GetStandby()), bounds, a.Paint(style, ui.OneLine(d.GetReason())))
	if d.GetRefused() != "" {
		a.Printf("  %s\n", a.Paint(ui.Bad, "cannot scale: "+ui.OneLine(d.GetRefused())))
	}
}

func formatStandbyCount(n uint32) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(" + %d on standby", n)
}

func formatScalingInput(in *berthv1.ScalingInput) string {
	number := func(v float64) string {
		if v >= 1000 {
			return strconv.FormatFloat(v, 'f', 0, 64)
		}
		return strconv.FormatFloat(v, 'g', 4, 64)
	}
	unit, per := "%", ""
	switch in.GetMetric() {
	case berthv1.MetricRequests:
		unit, per = "/s", " per instance"
	case berthv1.MetricConcurrency, berthv1.MetricPrometheus:
		unit, per = "", " per instance"
	}
	parts := []string{in.GetMetric() + " unknown", "target " + number(in.GetTarget()) + unit + per}
	if in.Value != nil {
		parts[0] = in.GetMetric() + " " + number(in.GetValue()) + unit
		parts = append(parts, fmt.Sprintf("needs %.1f instances", in.GetNeeded()))
	}
	if in.GetStarting() > 0 {
		parts = append(parts, fmt.Sprintf("%d starting", in.GetStarting()))
	}
	if in.GetMissing() != "" {
		parts = append(parts, ui.OneLine(in.GetMissing()))
	}
	return strings.Join(parts, ", ")
}

// printSizing prints the autoscaler's decisions and the recommended sizes in a job's status.
func printSizing(a *cli.App, s *berthv1.JobStatus) {
	if len(s.GetScaling())+len(s.GetRecommendations()) > 0 {
		a.Printf("\n")
	}
	for _, d := range s.GetScaling() {
		printDecision(a, d)
	}
	for _, r := range s.GetRecommendations() {
		a.Printf("%s used up to %dm of %dm CPU and %s of %s memory per instance over %s", r.GetGroup(),
			r.GetUsedCpuMilli(), r.GetRequestedCpuMilli(), ui.MiB(r.GetUsedMemoryMib()), ui.MiB(r.GetRequestedMemoryMib()),
			ui.Age(r.GetPeriod().AsDuration()))
		var sizes []string
		if r.GetCpuMilli() > 0 {
			sizes = append(sizes, fmt.Sprintf(`cpu = "%dm"`, r.GetCpuMilli()))
		}
		if r.GetMemoryMib() > 0 {
			sizes = append(sizes, fmt.Sprintf(`memory = "%dMiB"`, r.GetMemoryMib()))
		}
		if len(sizes) > 0 {
			a.Printf("; recommended: %s", strings.Join(sizes, ", "))
		}
		a.Printf("\n")
	}
}
