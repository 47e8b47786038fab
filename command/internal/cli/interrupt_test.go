package cli

import (
	"context"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// If the duplicate is not absorbed, it kills the test.
func TestDuplicateSignalDoesNotAbortTheCleanup(t *testing.T) {
	defer func(d time.Duration) { duplicateWindow = d }(duplicateWindow)
	duplicateWindow = time.Hour // a busy host may delay the duplicate
	terminate := func() {
		runtime.LockOSThread() // a signal to this thread is handled before the call returns
		defer runtime.UnlockOSThread()
		if err := syscall.Tgkill(syscall.Getpid(), syscall.Gettid(), syscall.SIGTERM); err != nil {
			t.Error(err)
		}
	}
	code := new(App).RunInterruptibly(t.Context(), true, func(ctx context.Context) int {
		terminate()
		<-ctx.Done()
		terminate()
		return 7
	})
	if code != 7 {
		t.Errorf("got exit code %d, want the command's", code)
	}
}
