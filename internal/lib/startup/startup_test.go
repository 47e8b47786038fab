package startup

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarningsDuringStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(NewHandler(slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}}))).With("a", 1)
		log.Warn("passing", "while", While(func() bool { return false }))
		log.Warn("lasting", "b", 2, "while", While(func() bool { return true }))
		log.Warn("unmarked")
		time.Sleep(Grace)
		synctest.Wait()
		log.Warn("late", "while", While(func() bool { return false }))
		enabled := Since(time.Now())
		log.Warn("never enabled", "while", While(func() bool { return false }), "since", Since{})
		log.Warn("starting", "while", While(func() bool { return false }), "since", enabled)
		log.Warn("stuck", "while", While(func() bool { return true }), "since", enabled)
		time.Sleep(Grace)
		synctest.Wait()
		log.Warn("overdue", "while", While(func() bool { return false }), "since", enabled)
		want := `level=INFO msg=passing a=1
level=INFO msg=lasting a=1 b=2
level=WARN msg=unmarked a=1
level=WARN msg=lasting a=1 b=2
level=WARN msg=late a=1
level=WARN msg="never enabled" a=1
level=INFO msg=starting a=1
level=INFO msg=stuck a=1
level=WARN msg=stuck a=1
level=WARN msg=overdue a=1
`
		if out.String() != want {
			t.Errorf("got:\n%swant:\n%s", &out, want)
		}
	})
}
