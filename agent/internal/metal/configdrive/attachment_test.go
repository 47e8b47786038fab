package configdrive

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAttachment(t *testing.T) {
	in := Input{
		InstanceID: "i", Hostname: "m1", BootMAC: "52:54:00:00:00:01",
		Config: &berthv1.MetalConfig{Network: &berthv1.MetalNetwork{
			Nameservers: []string{"192.0.2.54"}, Interfaces: []*berthv1.MetalInterface{{Name: "storage", Mac: "52:54:00:00:00:02"}},
		}},
		Attachment: &berthv1.AttachmentGrant{
			Mac: "0a:be:00:00:00:03", Addresses: []string{"10.50.0.3/24", "fd50::3/64"}, Routers: []string{"10.50.0.1", "fd50::1"}, DnsServers: []string{"192.0.2.53"}, Mtu: 9000,
		},
	}
	image, err := Build(in)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(string(image)), "")
	for _, want := range []string{
		`"ip_address":"10.50.0.3"`, `"ip_address":"fd50::3"`, `"gateway":"10.50.0.1"`, `"gateway":"fd50::1"`, `"mtu":9000`,
		`"address":"192.0.2.53"`, `"address":"192.0.2.54"`, in.BootMAC, "52:54:00:00:00:02",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the config drive lacks %s", want)
		}
	}
	if strings.Contains(text, "ipv4_dhcp") {
		t.Error("the config drive enables DHCP")
	}
}
