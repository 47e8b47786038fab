package delay

import (
	"testing"
	"time"
)

func TestDelays(t *testing.T) {
	exact, jittered := Doubling(time.Second, 5*time.Second), Jittered(time.Second, 5*time.Second)
	for range 2 {
		for i, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 5 * time.Second, 5 * time.Second} {
			if got := exact.NextBackOff(); got != want {
				t.Errorf("delay %d = %v, want %v", i, got, want)
			}
			if got := jittered.NextBackOff(); got < want/2 || got > want*3/2+1 {
				t.Errorf("jittered delay %d = %v, want %v ± 50%%", i, got, want)
			}
		}
		exact.Reset()
		jittered.Reset()
	}
}
