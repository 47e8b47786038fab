package plugins

import (
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
)

func TestSandboxRoundTrip(t *testing.T) {
	want := &drivers.Task{
		Network: drivers.Network{
			Namespace: "/run/ns", Hostname: "web-0", Bridge: "br0", PortsMapped: true,
			Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.0.2/24"), netip.MustParsePrefix("fd00::2/64")},
		},
		Mounts:      []drivers.Mount{{Source: "/a", Destination: "/b", ReadOnly: true, Propagation: "rslave"}},
		DeviceNodes: []drivers.DeviceNode{{HostPath: "/dev/a", Path: "/dev/b", Type: "c", Major: 1, Minor: 2, Permissions: "rw"}},
		OCIHooks:    []drivers.OCIHook{{Stage: "createContainer", Path: "/hook", Args: []string{"x"}, Env: []string{"A=1"}, Timeout: time.Second}},
		GIDs:        []uint32{44},
	}
	if got := taskFromWire(taskToWire(want)); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
