package backup

import (
	"testing"

	"github.com/berthd/berth/problem"
)

func TestPreferFrozen(t *testing.T) {
	for field, want := range map[string]bool{"": true, "config.guest_agent": true, "repository": false, "target": false, "location": false, "credentials": false} {
		unfrozen := false
		err := preferFrozen(t.Context(), func(frozen bool) error {
			if unfrozen = !frozen; frozen {
				return problem.New(problem.Unavailable, field, "failed")
			}
			return nil
		})
		if unfrozen != want || (err == nil) != want {
			t.Errorf("after an error in %q: backed up without a freeze: %t, %v", field, unfrozen, err)
		}
	}
}
