package slurm

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

func TestReadsOutlastARestart(t *testing.T) {
	for outage, succeeds := range map[time.Duration]bool{0: true, 9 * time.Second: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ok, err := retryRead(t.Context(), func() (bool, error) {
				if time.Since(began) < outage {
					return false, problem.New(problem.Unavailable, "", "no server")
				}
				return true, nil
			})
			if ok != succeeds || time.Since(began) > min(outage, serverTimeout)+serverRetry {
				t.Errorf("outage of %v: got %v after %v", outage, err, time.Since(began))
			}
		})
	}
}

func TestSignalNumbersAreThoseOfLinux(t *testing.T) {
	for n := range 40 {
		if got, _ := signalName(strconv.Itoa(n)); got != unix.SignalName(unix.Signal(n)) {
			t.Errorf("signal %d is %q, want %q", n, got, unix.SignalName(unix.Signal(n)))
		}
	}
}
