//go:build !linux

package slurm

import "context"

func (*invocation) runStep(context.Context, *runRequest, []string) error { return errNoSteps() }

func (*invocation) serveSteps(context.Context, []string) error { return errNoSteps() }

func errNoSteps() error { return invalid("steps run only inside a job, on Linux") }
