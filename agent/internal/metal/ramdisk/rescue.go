package ramdisk

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// startShell runs a root shell on the console, and restarts it until ctx is cancelled.
func startShell(ctx context.Context, log *slog.Logger) error {
	if _, err := os.Stat(BusyboxPath); err != nil {
		return problem.New(problem.Invalid, "", "the ramdisk has no shell").WithRemedy("install busybox-static, and rebuild the ramdisk")
	}
	if err := exec.CommandContext(ctx, BusyboxPath, "--install", "-s", "/bin").Run(); err != nil {
		return problem.New(problem.Internal, "", "installing the shell's commands: %w", err)
	}
	log.Info("starting the rescue shell; no disk is mounted")
	go func() {
		for {
			// cttyhack makes the real console device the controlling terminal, so that Ctrl-C works.
			shell := exec.CommandContext(ctx, BusyboxPath, "cttyhack", "sh")
			shell.Stdin, shell.Stdout, shell.Stderr = os.Stdin, os.Stdout, os.Stderr
			shell.Env = []string{"PATH=/bin", "HOME=/", "TERM=vt100", "PS1=rescue# "}
			shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			log.Info("the rescue shell exited", "err", shell.Run())
			if delay.Sleep(ctx, time.Second) != nil {
				return
			}
		}
	}()
	return nil
}
