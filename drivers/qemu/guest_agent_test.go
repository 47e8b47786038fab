package qemu

import (
	"strings"
	"testing"

	"github.com/berthd/berth/drivers/qemu/qga"
	"github.com/berthd/berth/problem"
)

func TestGuestAgentRefusals(t *testing.T) {
	for _, c := range []struct {
		refusal qga.Error
		kind    problem.Kind
		remedy  string
	}{
		{qga.Error{Command: "guest-exec", Class: "CommandNotFound", Reason: "Command guest-exec has been disabled: the command is not allowed"},
			problem.Unsupported, "allow guest-exec and guest-exec-status in the guest's /etc/sysconfig/qemu-ga"},
		{qga.Error{Command: "guest-fsfreeze-freeze", Class: "CommandNotFound", Reason: "Command guest-fsfreeze-freeze has been disabled"},
			problem.Unsupported, "allow guest-fsfreeze-freeze in"},
		{qga.Error{Command: "guest-exec", Class: "CommandNotFound", Reason: "Command guest-exec has been disabled: the agent is in frozen state"},
			problem.Conflict, "thaw"},
		{qga.Error{Command: "guest-exec", Class: "GenericError", Reason: `Failed to execute child process "frozen" (No such file or directory)`},
			problem.Invalid, ""},
	} {
		got := problem.From(refusalError(commandError(&c.refusal)))
		if got.Kind != c.kind || !strings.Contains(got.Remedy, c.remedy) {
			t.Errorf("%s: got %v (%v)", c.refusal.Reason, got, got.Kind)
		}
	}
}
