package container

import (
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

// An update stops the running container once Prefetch succeeds.
func TestPrefetchRefusesConfigThatCannotStart(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	check(t, d.Prefetch(t.Context(), n.task(t, d, n.shell("true")), func(string) {}))
	for want, config := range map[string]block{
		"cap_add":   {"cap_add": []any{"net_admn"}},
		"host_path": {"mounts": []any{map[string]any{"host_path": "missing", "path": "/mnt"}}},
		"command":   {"entrypoint": []any{""}, "command": "", "args": []any{}},
	} {
		err := d.Prefetch(t.Context(), n.task(t, d, n.shell("true"), config), func(string) {})
		if !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an invalid %s", err, want)
		}
	}
}
