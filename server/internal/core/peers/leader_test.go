package peers

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/problem"
)

func TestWhileLeader(t *testing.T) {
	for name, c := range map[string]struct {
		leaders   []string // one per second, from the start of the call
		cancelled bool
	}{
		"unchanged":              {[]string{"a"}, false},
		"replaced":               {[]string{"a", "b"}, true},
		"briefly unknown":        {[]string{"a", "", "a"}, false},
		"lost":                   {[]string{"a", ""}, true},
		"just elected":           {[]string{"", "a"}, false},
		"just elected, replaced": {[]string{"", "a", "b"}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			leader := func() (string, <-chan struct{}) {
				changed := make(chan struct{})
				time.AfterFunc(time.Second, func() { close(changed) })
				i := int(time.Since(start) / time.Second)
				if i >= len(c.leaders)-1 {
					return c.leaders[len(c.leaders)-1], nil
				}
				return c.leaders[i], changed
			}
			err := WhileLeader(t.Context(), c.leaders[0], leader, func(ctx context.Context) error {
				select {
				case <-ctx.Done():
				case <-time.After(time.Minute):
				}
				return ctx.Err()
			})
			if (err != nil) != c.cancelled || err != nil && !problem.Is(err, problem.Unavailable) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
