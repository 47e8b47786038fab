package daemon

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/command/config"
)

// links parses "LINK=PREFIX ...".
func links(text string) (all []linkAddress) {
	for field := range strings.FieldsSeq(text) {
		link, prefix, _ := strings.Cut(field, "=")
		all = append(all, linkAddress{link, netip.MustParsePrefix(prefix)})
	}
	return all
}

func TestRankAddresses(t *testing.T) {
	for host, want := range map[string]string{
		"lo=127.0.0.1/8 eth0=192.0.2.1/24 berth0=10.212.0.1/20 tasks=10.9.0.1/20": "192.0.2.1",
		"eth0=2001:db8::1/64 eth0=fe80::1/64 eth1=192.0.2.1/24 eth2=10.0.0.1/24":  "10.0.0.1 192.0.2.1 2001:db8::1",
		"docker0=172.17.0.1/16 eth0=192.0.2.1/32 eth0=10.0.0.80/32":               "192.0.2.1 10.0.0.80 172.17.0.1",
		"berth0=10.212.0.1/20": "",
	} {
		if got := strings.Join(rankAddresses(links(host), "tasks"), " "); got != want {
			t.Errorf("%s: %q, want %q", host, got, want)
		}
	}
}

func TestServerKeepsItsAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := &config.Config{DataDir: t.TempDir()}
		for _, boot := range []struct {
			name, early, late, want string
			wait                    time.Duration
		}{
			{"creation", "eth0=192.0.2.1/24", "", "192.0.2.1", 0},
			{"a new private address", "eth0=192.0.2.1/24 wg0=10.1.0.1/24", "", "192.0.2.1", 0},
			{"slow DHCP", "wg0=10.1.0.1/24", "eth0=192.0.2.1/24", "192.0.2.1", 10 * time.Second},
			{"renumbered", "eth0=192.0.2.7/24", "", "192.0.2.7", addressTimeout},
			{"still renumbered", "eth0=192.0.2.7/24 wg0=10.1.0.1/24", "", "192.0.2.7", 0},
			{"the first address is back", "eth0=192.0.2.7/24 eth0=192.0.2.1/24", "", "192.0.2.1", 0},
		} {
			began, c := time.Now(), newAddressChooser(cfg)
			c.list = func() []linkAddress {
				if time.Since(began) < 10*time.Second {
					return links(boot.early)
				}
				return slices.Concat(links(boot.early), links(boot.late))
			}
			got := c.choose(t.Context(), addressTimeout)
			if err := c.remember(got); err != nil || got != boot.want || time.Since(began) != boot.wait {
				t.Errorf("%s: %q after %s, %v; want %q after %s", boot.name, got, time.Since(began), err, boot.want, boot.wait)
			}
		}
	})
}
