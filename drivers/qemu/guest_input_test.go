package qemu

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLateInputIsNotDroppedSilently(t *testing.T) {
	for _, tc := range []struct {
		delay          time.Duration
		input, warning string
	}{{time.Second / 2, "data", ""}, {2 * time.Second, "", noInputWarning}} {
		synctest.Test(t, func(t *testing.T) {
			r, w := io.Pipe()
			go func() {
				time.Sleep(tc.delay)
				io.WriteString(w, "data")
				w.Close()
			}()
			var stderr strings.Builder
			input, err := readInput(t.Context(), r, &stderr)
			if err != nil || string(input) != tc.input || stderr.String() != tc.warning {
				t.Errorf("after %s: input %q, warning %q, error %v", tc.delay, input, &stderr, err)
			}
			time.Sleep(tc.delay) // lets the writer finish
		})
	}
}
