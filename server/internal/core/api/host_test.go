package api

import "testing"

func TestLeaderLoopNames(t *testing.T) {
	a := newNetworkCluster(t).leader.api
	seen := map[string]bool{}
	for _, f := range a.features.All {
		for name := range f.Loops {
			if seen[name] {
				t.Errorf("two features have a loop named %q, so only one runs", name)
			}
			seen[name] = true
		}
	}
}
