package qemu

import (
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cloudinit"
)

func TestTenantNetworkConfig(t *testing.T) {
	taps := []drivers.Tap{
		{MAC: "0a:00:00:00:00:01", MTU: 1442, Addresses: []string{"10.1.0.5/24"}, Routers: []string{"10.1.0.1"}, DNSServers: []string{"10.1.0.2"}},
		{MAC: "0a:00:00:00:00:02", MTU: 1442, Addresses: []string{"10.2.0.5/24", "fd02::5/64"}, Routers: []string{"10.2.0.1", "fd02::1"}},
	}
	for _, source := range []string{cloudinit.NoCloud, cloudinit.ConfigDrive} {
		text := tenantNetworkConfig(taps, "shop", source)
		if _, err := cloudinit.Build(cloudinit.Input{Datasource: source, NetworkConfig: text, VendorData: configureOnEveryBoot}); err != nil {
			t.Errorf("%s: %v", source, err)
		}
		for part, want := range map[string]bool{
			`{"to":"0.0.0.0/0","via":"10.1.0.1"}`: true, `{"to":"0.0.0.0/0","via":"10.2.0.1"}`: false, `{"to":"::/0","via":"fd02::1"}`: true,
			`{"from":"10.2.0.5","table":101}`: source == cloudinit.NoCloud,
		} {
			if strings.Contains(text, part) != want {
				t.Errorf("%s: contains %s = %v:\n%s", source, part, !want, text)
			}
		}
	}
}
