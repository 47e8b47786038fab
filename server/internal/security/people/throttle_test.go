package people

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// failures returns how many of n attempts the throttle admits.
func failures(t *throttle, n int, charges func(i int) []charge) (admitted int) {
	for i := range n {
		if _, err := t.take(charges(i)...); err == nil {
			admitted++
		}
	}
	return admitted
}

func TestThrottleBoundsEachKindOfGuessing(t *testing.T) {
	for name, c := range map[string]struct {
		charges func(i int) []charge
		limit   limit
	}{
		"one user from one address":    {func(i int) []charge { return strangerCharges("alice", fmt.Sprint("192.0.2.1:", i)) }, perClient},
		"one user from one IPv6 site":  {func(i int) []charge { return strangerCharges("alice", fmt.Sprintf("[2001:db8:1:%x::1]:1", i)) }, perClient},
		"many users from one address":  {func(i int) []charge { return strangerCharges(fmt.Sprint("u", i), "192.0.2.1") }, perNetwork},
		"one user from many addresses": {func(i int) []charge { return strangerCharges("alice", fmt.Sprint("192.0.2.", i)) }, perUser},
	} {
		synctest.Test(t, func(t *testing.T) {
			var th throttle
			first := failures(&th, 250, c.charges)
			time.Sleep(3 * c.limit.interval)
			if later := failures(&th, 250, c.charges); first != c.limit.burst || later != 3 {
				t.Errorf("%s: admitted %d and then %d", name, first, later)
			}
			time.Sleep(time.Hour)
			refund, _ := th.take(c.charges(0)...)
			if refund(); len(th.paidAt) != 0 {
				t.Errorf("%s: %d entries remain", name, len(th.paidAt))
			}
		})
	}
}

func TestAFewStrangersDelayNoOtherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var th throttle
		for range 3600 {
			failures(&th, 9, func(i int) []charge { return strangerCharges("alice", fmt.Sprint("192.0.2.", i)) })
			refund, err := th.take(strangerCharges("alice", "198.51.100.1")...)
			if err != nil {
				t.Fatal(err)
			}
			refund()
			time.Sleep(time.Second)
		}
	})
}
