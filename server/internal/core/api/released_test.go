package api

import (
	"context"
	"reflect"
	"testing"
)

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

	// A forwarder panics if no loop has its name.
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	forwarders := 0
	for v, i := reflect.ValueOf(a), 0; i < v.NumMethod(); i++ {
		if run, ok := v.Method(i).Interface().(func(context.Context)); ok {
			forwarders++
			t.Run(v.Type().Method(i).Name, func(*testing.T) { run(cancelled) })
		}
	}
	if forwarders != 10 {
		t.Errorf("found %d forwarders, want the 10 released ones", forwarders)
	}
}
