package qemu

import (
	"context"
	"testing"

	"github.com/berthd/berth/drivers/qemu/qga"
)

func TestLapsedFreezeFailsTheCopy(t *testing.T) {
	rejected := &qga.Error{Command: "guest-fsfreeze-thaw", Reason: "couldn't hold writes: fsfreeze is limited up to 10 seconds"}
	for _, c := range []struct {
		thawErr error
		guestOS string
		fails   bool
	}{
		{nil, "windows", false},
		{rejected, "windows", true},
		{rejected, "", true}, // a Windows guest whose config does not say so
		{context.DeadlineExceeded, "windows", true},
		{context.DeadlineExceeded, "linux", false},
	} {
		if err := lapse(c.thawErr, c.guestOS); (err != nil) != c.fails {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
