package runner

import (
	"sync"
	"time"
)

// alarm calls fire at the most recently set time, in a goroutine that wg tracks. The owner's lock
// guards the fields.
type alarm struct {
	wg    *sync.WaitGroup
	fire  func()
	timer *time.Timer // nil if the alarm is unset or has fired
	at    time.Time
}

// set replaces the time; the zero time clears it. A call of fire that is in progress is not
// cancelled.
func (l *alarm) set(at, now time.Time) {
	if l.timer != nil && at.Equal(l.at) {
		return
	}
	l.stop()
	if at.IsZero() {
		return
	}
	l.wg.Add(1)
	l.at = at
	l.timer = time.AfterFunc(at.Sub(now), func() {
		defer l.wg.Done()
		l.fire()
	})
}

func (l *alarm) stop() {
	if l.timer != nil && l.timer.Stop() {
		l.wg.Done()
	}
	l.timer = nil
}
