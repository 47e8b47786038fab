package hostaction

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDo(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	r := &Runner{
		Components: map[string][]string{"good": {"/bin/sh", "-c", `printf x >> "$0"`, log}, "bad": {"/bin/sh", "-c", "echo no such unit; exit 5"}},
		BootID:     func() string { return "boot" }, Log: slog.New(slog.DiscardHandler),
	}
	restart := func(name, key, boot string) *berthv1.HostAction {
		return &berthv1.HostAction{Key: key, BootId: boot, Action: &berthv1.HostAction_Restart{Restart: name}}
	}
	for _, c := range []struct {
		action   *berthv1.HostAction
		err, log string
	}{
		{restart("good", "1", "earlier"), "<nil>", ""},
		{restart("good", "1", "boot"), "<nil>", "x"},
		{restart("good", "1", "boot"), "<nil>", "x"},
		{restart("good", "2", "boot"), "<nil>", "xx"},
		{restart("bad", "3", "boot"), `exit status 5: "no such unit"`, "xx"},
		{restart("/bin/true", "4", "boot"), "has no agent.repair.component", "xx"},
		{&berthv1.HostAction{BootId: "boot", Action: &berthv1.HostAction_Reboot{Reboot: true}}, "has no agent.repair.reboot_command", "xx"},
	} {
		err := r.Do(t.Context(), c.action, func() error { return nil })
		if got, _ := os.ReadFile(log); !strings.Contains(fmt.Sprint(err), c.err) || string(got) != c.log {
			t.Errorf("%v: error %v, log %q", c.action, err, got)
		}
	}
}
