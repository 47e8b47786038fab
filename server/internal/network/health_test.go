package network

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestExternalNetworkHealth(t *testing.T) {
	for name, c := range map[string]struct {
		ipv4, ipv6 float64
		reason     string
		want       string
	}{
		"healthy":   {ipv4: 84, ipv6: 1000},
		"near":      {ipv4: 85, want: "addresses-ipv4 (settling) has 85% of its addresses in use: 15 ipv4 addresses are free"},
		"low":       {ipv4: 90, want: "addresses-ipv4 has 90% of its addresses in use: 10 ipv4 addresses are free"},
		"exhausted": {ipv4: 100, ipv6: 1000, want: "addresses-ipv4 has 100% of its addresses in use: 0 ipv4 addresses are free"},
		"unready":   {reason: "no node is a gateway", want: "ready (critical) is not ready: no node is a gateway"},
	} {
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) {
			details := &berthv1.ExternalNetworkStatus{Size: map[string]float64{"ipv4": 100, "ipv6": 1 << 64}, Used: map[string]float64{"ipv4": c.ipv4, "ipv6": c.ipv6}}
			tx.PutResource(&berthv1.Resource{
				Kind: networkkind.ExternalNetwork.Name, Name: "public", Generation: 1,
				Status: &berthv1.ResourceStatus{Ready: c.reason == "", Reason: c.reason, ObservedGeneration: 1, Details: resource.Encode(details)},
			})
		})
		r := &feature.Report{View: store.View(), Now: time.Now().Add(time.Hour), Times: func(*berthv1.Resource) feature.ResourceTimes { return feature.ResourceTimes{} }}
		health.Find(t.Context(), r)
		var got []string
		for _, p := range r.Problems {
			if p.Name != "public" || p.Namespace != "" || p.NextStep == "" {
				t.Errorf("%s: %+v", name, p)
			}
			if p.Settling {
				p.Check += " (settling)"
			} else if p.Critical {
				p.Check += " (critical)"
			}
			got = append(got, fmt.Sprintf("%s %s: %s", p.Check, p.Summary, p.Cause))
		}
		if slices.Sort(got); strings.Join(got, "\n") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
