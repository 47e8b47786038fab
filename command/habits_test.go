package command

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A command that is blocked on its input exits at the first signal.
func TestFirstSignalStopsBlockedCommand(t *testing.T) {
	for signal, want := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGTERM: 143} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, "berth", "job", "validate", "-local", "-")
		cmd.Stdin = r
		if err := errors.Join(cmd.Start(), r.Close()); err != nil {
			t.Fatal(err)
		}
		// This exceeds the pipe's buffer, so it returns only once the command reads.
		if _, err := w.Write(make([]byte, 2<<20)); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != want {
			t.Errorf("%v: %v, want exit code %d", signal, err, want)
		}
	}
}

func TestWatchPrintsChanges(t *testing.T) {
	t.Parallel()
	a, out, stderr := testApp()
	ctx, cancel := context.WithCancel(t.Context())
	steps := []func() error{
		func() error { a.Printf("one\n"); return nil },
		func() error { return problem.New(problem.Unavailable, "", "no leader") },
		func() error { a.Printf("one\n"); return nil },
		func() error { a.Printf("two\n"); return nil },
		func() error { cancel(); return ctx.Err() },
	}
	err := a.Repeat(ctx, true, func() error { step := steps[0]; steps = steps[1:]; return step() })
	if err != nil || out.String() != "one\n\ntwo\n" || !strings.Contains(stderr.String(), "no leader") {
		t.Errorf("%v, output %q, %q", err, out, stderr)
	}
}

func TestParseSince(t *testing.T) {
	now := time.Date(2026, 1, 2, 12, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"90m": "09:30:00", "2026-01-02T08:00:01.5Z": "08:00:01", "2026-01-02 08:00": "07:00:00", "2026-01-02": "23:00:00",
		"2d": "11:00:00", "1767340801": "08:00:01", "d": "", "1767340801000": "",
		"-5m": "", "5": "", "yesterday": "", "0000-01-01": "",
	} {
		at, err := cli.ParseTime(text, now)
		if got := at.UTC().Format(time.TimeOnly); (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q: %s, %v, want %q", text, got, err, want)
		}
	}
}

func TestTimestampsStartLines(t *testing.T) {
	var got string
	each := withLogTimes(&berthv1.LogsRequest{Timestamps: true}, func(f *berthv1.LogFrame) error { got += string(f.GetData()); return nil })
	for i, text := range []string{"old\n", "a\nb", "b\nc\n"} {
		f := &berthv1.LogFrame{Data: []byte(text)}
		if i > 0 {
			f.Time = timestamppb.New(time.Unix(int64(i), 0))
		}
		if err := each(f); err != nil {
			t.Fatal(err)
		}
	}
	if want := "- old\n1970-01-01T00:00:01.000Z a\n1970-01-01T00:00:01.000Z bb\n1970-01-01T00:00:02.000Z c\n"; got != want {
		t.Errorf("got %q", got)
	}
}

func TestPlanShowsTotals(t *testing.T) {
	for want, g := range map[string]*berthv1.GroupOutcome{
		"2 of 2 placed": {Wanted: 2, Placed: 2, Totals: &berthv1.RolloutTotals{Added: 2}},
		"4 to replace (first step: 1 of 1 placed, 1 stopped)": {Wanted: 1, Placed: 1, Stopped: 1, Totals: &berthv1.RolloutTotals{Replaced: 4}},
	} {
		if got := formatPlanned(g); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
