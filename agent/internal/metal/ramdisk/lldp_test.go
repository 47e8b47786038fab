package ramdisk

import (
	"strings"
	"testing"
	"unicode"

	"github.com/berthd/berth/agent/internal/metal/order"
)

const switchFrame = "\x02\x07\x04\x00\x01\x30\xf9\xad\xa0" + "\x04\x04\x051/7" + "\x06\x02\x00\x78" +
	"\x08\x07rack 4\x00" + "\x0a\x05tor-1" + "\xfe\x06\x00\x80\xc2\x01\x01\xe8" + "\x00\x00"

func TestParseLLDP(t *testing.T) {
	for frame, want := range map[string]order.Neighbor{
		switchFrame + "padding":                                  {ChassisID: "00:01:30:f9:ad:a0", PortID: "1/7", PortDescription: "rack 4", SystemName: "tor-1", VLAN: 488},
		"\x02\x06\x05\x01\x0a\x00\x00\x01" + "\x04\x03\x07\x1b[": {ChassisID: "10.0.0.1", PortID: "1b5b"},
	} {
		if got, ok := parseLLDP([]byte(frame)); !ok || got != want {
			t.Errorf("got %+v, %v; want %+v", got, ok, want)
		}
	}
	for _, frame := range []string{"", switchFrame[:9], switchFrame[:23]} {
		if got, ok := parseLLDP([]byte(frame)); ok {
			t.Errorf("accepted %q as %+v", frame, got)
		}
	}
}

func FuzzParseLLDP(f *testing.F) {
	f.Add([]byte(switchFrame))
	f.Fuzz(func(t *testing.T, frame []byte) {
		n, _ := parseLLDP(frame)
		if strings.ContainsFunc(n.ChassisID+n.PortID+n.SystemName+n.PortDescription, unicode.IsControl) {
			t.Fatalf("control characters in %+v", n)
		}
	})
}
