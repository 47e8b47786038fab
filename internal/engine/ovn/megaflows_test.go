package ovn

import "testing"

func TestKeepsStaleFlows(t *testing.T) {
	for version, want := range map[string]bool{"2.17.0": true, "3.1.0": true, "3.1.2": true, "unknown": true, "3.1.3": false, "3.10.0": false, "3.5.1-1\nDPDK 24.11.1": false} {
		if got := keepsStaleFlows("ovs-vswitchd (Open vSwitch) " + version); got != want {
			t.Errorf("version %q: got %t, want %t", version, got, want)
		}
	}
}
