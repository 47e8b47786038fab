package agent

import (
	"testing"
	"time"
)

func TestIsolatesSinceSurvivesARestart(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ now, want int64 }{{100, 100}, {200, 100}, {50, 50}, {300, 50}} {
		if got, err := isolatesSince(dir, time.Unix(c.now, 1)); err != nil || !got.Equal(time.Unix(c.want, 1)) {
			t.Errorf("at %d: got %v, %v, want %d", c.now, got, err, c.want)
		}
	}
}
