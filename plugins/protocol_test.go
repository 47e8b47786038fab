package plugins_test

import (
	"fmt"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

func TestProtocolIsNegotiatedAndSurvivesReattach(t *testing.T) {
	for offered, supportsMounts := range map[string]bool{"1": false, "1,2": true, "2,3": true} {
		t.Run(offered, func(t *testing.T) {
			// The wrapper replaces the list of versions that go-plugin offers to the plugin.
			c := config(t, "mock", "mock")
			c.Path, c.Args = "/usr/bin/env", []string{"PLUGIN_PROTOCOL_VERSIONS=" + offered, c.Path}
			for life := range 2 {
				p, stop := run(t, c)
				ready(t, p)
				task := &drivers.Task{ID: fmt.Sprint("a/t", life), Name: "t"}
				if err := p.Prepare(t.Context(), task, nil); err != nil {
					t.Errorf("Prepare without mounts: %v", err)
				}
				task.Mounts = []drivers.Mount{{Source: t.TempDir(), Destination: "/data"}}
				err := p.Prepare(t.Context(), task, nil)
				if supportsMounts && err != nil || !supportsMounts && !problem.Is(err, problem.Unsupported) {
					t.Errorf("Prepare with mounts, agent run %d: %v", life, err)
				}
				stop()
			}
		})
	}
}
