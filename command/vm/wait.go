package vm

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	defaultVMWait = 30 * time.Minute
	// blockedGrace is how long a VM may lack a host before that is reported, as while its predecessor exits.
	blockedGrace = 3 * time.Second
	// shutdownNoteDelay is how long a deletion waits for a guest before that is reported.
	shutdownNoteDelay = 10 * time.Second
	// failedStarts is the number of restarts after which a starting VM is reported as failing.
	failedStarts = 2
)

// vmWaitFlags are the flags of a command that creates or changes a VM.
type vmWaitFlags struct {
	detach bool
	wait   time.Duration
}

func (w *vmWaitFlags) register(a *cli.App, cmd *cobra.Command) {
	cmd.Flags().BoolVar(&w.detach, "detach", false, "do not wait for the VM")
	cmd.Flags().DurationVar(&w.wait, "wait", defaultVMWait, "maximum `duration` to wait for the VM")
	a.WithOutput(cmd)
}

// pollVM calls check with a VM's state until it is done, and with nil once the VM does not exist.
func pollVM(ctx context.Context, a *cli.App, c *client.Client, name string, limit time.Duration, check func(*berthv1.VMInfo) (done bool, _ error)) error {
	deadline, backoff := time.Now().Add(limit), delay.Doubling(50*time.Millisecond, 500*time.Millisecond)
	status := Hint(a, "status", &berthv1.VMInfo{Namespace: c.Namespace(), Name: name})
	for {
		vm, err := GetVM(ctx, c, name)
		done := false
		if err == nil || problem.Is(err, problem.NotFound) {
			done, err = check(vm)
		}
		switch {
		case ctx.Err() != nil:
			a.Note("Stopped watching; the operation continues. For details, run: %s", status)
			return &cli.ExitStatus{Code: cli.ExitInterrupted}
		case done, err != nil && (!problem.Is(err, problem.Unavailable) || time.Now().After(deadline)):
			return err
		case time.Now().After(deadline):
			return problem.New(problem.Timeout, "", "timed out waiting for VM %s (%s); the operation continues", name, StateAndReason(vm)).WithRemedy("for details, run: %s", status)
		}
		delay.Sleep(ctx, backoff.NextBackOff())
	}
}

// awaitRevertedSettings waits until the command's VM has applied the settings that a revert has restored.
func awaitRevertedSettings(ctx context.Context, a *cli.App, c *client.Client) error {
	if a.VM.GetKind() != vmkind.VM.Name {
		return nil
	}
	if vm, err := GetVM(ctx, c, a.VM.GetName()); err == nil && !vm.GetUpdating() {
		return nil
	}
	return awaitVM(ctx, a, c, a.VM.GetName(), &vmWaitFlags{wait: defaultVMWait}, func(*berthv1.VMInfo) {})
}

func awaitDeletion(ctx context.Context, a *cli.App, c *client.Client, old *berthv1.VMInfo) error {
	began, noted := time.Now(), false
	return pollVM(ctx, a, c, old.GetName(), defaultVMWait, func(vm *berthv1.VMInfo) (bool, error) {
		if !noted && vm.GetAllocId() != "" && old.GetState() == berthv1.VMRunning && time.Since(began) > shutdownNoteDelay {
			noted = true
			a.Note("Waiting for %s to shut down. Its power is cut if the guest does not respond in time (by default, 2 minutes).", old.GetName())
		}
		if old.GetKind() == "job" { // a purged job may remain for its disks
			return vm.GetAllocId() == "", nil
		}
		return vm.GetState() != berthv1.VMDeleting, nil
	})
}

// awaitVM waits until a VM has applied its definition, and prints its progress. It then prints the VM, or calls text.
// With -detach, it calls text immediately.
func awaitVM(ctx context.Context, a *cli.App, c *client.Client, name string, w *vmWaitFlags, text func(*berthv1.VMInfo)) error {
	s := &vmWatcher{App: a, c: c, quiet: a.Structured() || w.detach, began: time.Now(), restarts: map[string]uint32{}}
	err := pollVM(ctx, a, c, name, w.wait, func(vm *berthv1.VMInfo) (bool, error) {
		if s.last = vm; vm == nil || vm.GetState() == berthv1.VMDeleting {
			return true, problem.New(problem.Conflict, "", "VM %s was deleted meanwhile", name)
		}
		if w.detach {
			return true, nil
		}
		return s.check(ctx, vm)
	})
	if err != nil {
		return err
	}
	return a.Show(s.last, func() { text(s.last) })
}

// vmWatcher follows a VM that is being created or changed.
type vmWatcher struct {
	*cli.App
	c                   *client.Client
	quiet               bool
	last                *berthv1.VMInfo
	shown               string
	began, waitingSince time.Time
	// restarts has the number of restarts that each allocation had when it was first seen.
	restarts map[string]uint32
}

func (s *vmWatcher) check(ctx context.Context, vm *berthv1.VMInfo) (done bool, _ error) {
	state := vm.GetState()
	if state != berthv1.VMWaiting || s.waitingSince.IsZero() {
		s.waitingSince = time.Now()
	}
	switch state {
	case berthv1.VMRunning, berthv1.VMStopped, berthv1.VMPaused, berthv1.VMSuspended:
		if !vm.GetUpdating() {
			return true, nil
		}
		state = "updating"
	case berthv1.VMFailed:
		return true, s.failure(vm)
	case berthv1.VMCreating, berthv1.VMStarting:
		if s.keepsFailing(ctx, vm) {
			return true, s.failure(vm)
		}
	case berthv1.VMWaiting:
		if time.Since(s.waitingSince) > blockedGrace && explainBlocked(ctx, s.App, s.c, vm.GetNamespace(), vm.GetJob(), vm.GetGroup(), 0, s.quiet) {
			return true, &cli.ExitStatus{Code: cli.ExitNotPlaced, Err: problem.New(problem.Exhausted, "", "VM %s cannot start now (%s)", vm.GetName(), ui.OneLine(vm.GetReason())).
				WithRemedy("it starts when a host can take it; to change its size, run: %s -size SIZE", Hint(s.App, "resize", vm))}
		}
	}
	if line := state + vm.GetReason(); line != s.shown && !s.quiet {
		s.shown = line
		s.Printf("  %-9s  %-40s  %s\n", state, ui.OneLine(vm.GetReason()), ui.Seconds(time.Since(s.began)))
	}
	return false, nil
}

func (s *vmWatcher) failure(vm *berthv1.VMInfo) error {
	return problem.New(problem.Conflict, "", "VM %s does not start (%s)", vm.GetName(), StateAndReason(vm)).WithRemedy("for details, run: %s", Hint(s.App, "status", vm))
}

// keepsFailing reports whether a starting VM has been restarted repeatedly during the command.
func (s *vmWatcher) keepsFailing(ctx context.Context, vm *berthv1.VMInfo) bool {
	t := vmTask(ctx, s.c, vm)
	first, seen := s.restarts[vm.GetAllocId()]
	if !seen && t != nil {
		s.restarts[vm.GetAllocId()] = t.GetRestarts()
	}
	return seen && t.GetRestarts() >= first+failedStarts
}

// vmTask returns the state of a VM's task, or nil if it has none or the lookup fails.
func vmTask(ctx context.Context, c *client.Client, vm *berthv1.VMInfo) *berthv1.TaskState {
	if vm.GetAllocId() == "" {
		return nil
	}
	alloc, _ := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: vm.GetAllocId()})
	for _, t := range alloc.GetTasks() {
		if t.GetTask() == vm.GetTask() {
			return t
		}
	}
	return nil
}

// vmSpec returns a VM's task in the newest version of its job, or nil if it has none or the lookup fails.
func vmSpec(ctx context.Context, c *client.Client, vm *berthv1.VMInfo) *berthv1.Task {
	job, _ := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: vm.GetJob()})
	return job.GroupNamed(vm.GetGroup()).TaskNamed(vm.GetTask())
}
