package northbound

import (
	"fmt"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestPoolAnnouncementsOfBothFamilies(t *testing.T) {
	for failure, want := range map[string]string{
		"":                       "[192.0.2.100/32>192.0.2.1 2001:db8::100/128>2001:db8::1]",
		"interface eth1 is down": "[192.0.2.100/32>192.0.2.1]",
	} {
		store := state.NewSized(64)
		store.Update(1, time.Now(), func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "n1", Address: "192.0.2.1", HostAddresses: []string{"2001:db8::1"}, Announcements: map[string]string{"2001:db8::100": failure}})
			tx.PutResource(&berthv1.Resource{Kind: traffickind.LoadBalancer.Name, Namespace: "a", Name: "www", Status: &berthv1.ResourceStatus{
				Details: resource.Encode(&berthv1.LoadBalancerStatus{ReadyReplicas: 1, Announced: &berthv1.AnnouncedAddress{
					Pool: "lb", NodeId: "n1", Address: "192.0.2.100", Ipv6Address: "2001:db8::100",
				}}),
			}})
		})
		var got []string
		for _, r := range newWorld(store.View()).poolAnnouncements([]string{"lb"}) {
			got = append(got, r.GetTo()+">"+r.GetVia())
		}
		if fmt.Sprint(got) != want {
			t.Errorf("with the failure %q: got %v, want %s", failure, got, want)
		}
	}
}
