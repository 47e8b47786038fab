package runner

import (
	"sync"
	"time"
)

// alarm calls ring at the most recently set time, in a goroutine that wg tracks. Its owner's lock
// guards it.
type alarm struct {
	wg    *sync.WaitGroup
	ring  func()
	timer *time.Timer // nil if the alarm is unset or has fired
	at    time.Time
}

// set replaces the time; the zero time clears it. A ring in progress is not cancelled.
func (l *alarm) set(at, now time.Time) {
	if l.timer != nil && at.Equal(l.at) {
		return
	}
	l.off()
	if at.IsZero() {
		return
	}
	l.wg.Add(1)
	l.at = at
	l.timer = time.AfterFunc(at.Sub(now), func() {
		defer l.wg.Done()
		l.ring()
	})
}

func (l *alarm) off() {
	if l.timer != nil && l.timer.Stop() {
		l.wg.Done()
	}
	l.timer = nil
}
