package drivers

import (
	"context"
	"testing"
)

// stubDriver has the methods of Signaler and Controller, and declares what it is given.
type stubDriver struct {
	Driver
	declared []Capability
}

func (d stubDriver) Info() Info                                  { return Info{Capabilities: d.declared} }
func (stubDriver) Signal(context.Context, string, string) error  { return nil }
func (stubDriver) Control(context.Context, string, Action) error { return nil }

func supports[T any](d Driver, anyOf ...Capability) bool {
	_, ok := As[T](d, anyOf...)
	return ok
}

func TestAs(t *testing.T) {
	d := stubDriver{declared: []Capability{CapPause, CapSnapshot}}
	for name, c := range map[string]struct{ got, want bool }{
		"declared and implemented":           {supports[Controller](d, CapPause), true},
		"one of several declared":            {supports[Controller](d, CapSuspend, CapPause), true},
		"implemented but not declared":       {supports[Controller](d, CapReset), false},
		"declared but not implemented":       {supports[Snapshotter](d, CapSnapshot), false},
		"implied by its methods":             {supports[Signaler](d, CapSignal), true},
		"neither declared nor implemented":   {supports[Execer](d, CapExec), false},
		"nil driver":                         {supports[Signaler](nil, CapSignal), false},
		"Has reports only what was declared": {d.Info().Has(CapSignal), false},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %t, want %t", name, c.got, c.want)
		}
	}
}
