package interactive

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestErrorLinesStayWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var screen strings.Builder
		stderr := &lineJoiner{out: &screen}
		expect := func(want string) {
			t.Helper()
			stderr.mu.Lock()
			defer stderr.mu.Unlock()
			if screen.String() != want {
				t.Errorf("got %q, want %q", screen.String(), want)
			}
			screen.Reset()
		}
		fmt.Fprint(stderr, "cat: x")
		screen.WriteString("output\n")
		fmt.Fprint(stderr, ": missing\nContinue? ")
		expect("output\ncat: x: missing\n")

		time.Sleep(2 * lineDelay)
		expect("Continue? ")

		long := strings.Repeat("x", maxHeld)
		fmt.Fprint(stderr, long)
		expect(long)

		fmt.Fprint(stderr, "last")
		if err := stderr.Flush(); err != nil {
			t.Error(err)
		}
		expect("last")
	})
}
