package slurm

import (
	"testing"
	"testing/synctest"
	"time"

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
