package dispatch

import (
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/varuse"
)

func TestVariablesOf(t *testing.T) {
	for template, want := range map[*berthv1.Template][]string{
		{Data: `root /var/www; {{ $var := 1 }}`}:           nil,
		{Data: `{{var "a"}}{{- (tryVar "app/db").user }}`}: {"a", "app/db"},
		{Data: `{{ $v :=var "a" }}`}:                       {"a"},
		{Data: `{{ "a" | var }}`}:                          {varuse.Any},
		{Data: `{{ var (env "NAME") }}`}:                   {varuse.Any},
		{Data: `{{ var "\x61" }}`}:                         {varuse.Any},
		{Data: `[[var "a"]]`, LeftDelimiter: "[["}:         {varuse.Any},
		{Source: "local/downloaded.tpl"}:                   {varuse.Any},
	} {
		if got := varuse.Of(&berthv1.Task{Templates: []*berthv1.Template{template}}); !slices.Equal(got, want) {
			t.Errorf("Of(%v) = %q, want %q", template, got, want)
		}
	}
}

func TestOnlyReplicasGetCertificates(t *testing.T) {
	const listed = "@lb/www/cluster/https"
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		details := resource.Encode(&berthv1.LoadBalancerStatus{Certificates: []*berthv1.CertificateStatus{{Variable: listed}}})
		tx.PutResource(&berthv1.Resource{
			Kind: traffickind.LoadBalancer.Name, Namespace: "default", Name: "www", Status: &berthv1.ResourceStatus{NodeIds: []string{"n1"}, Details: details},
		})
	})
	topics := []*berthv1.Topic{
		berthv1.VariableTopic("default", listed), berthv1.VariableTopic("shop", listed),
		berthv1.VariableTopic("default", "@lb/other/cluster/https"), berthv1.VariableTopic("default", "@issuing-ca"),
	}
	for _, certified := range []bool{true, false} {
		for node, want := range map[string][]*berthv1.Topic{"n1": topics[:1], "n2": nil} {
			if got := (&session{server: &Dispatcher{}, nodeID: node, certified: certified}).permittedTopics(store.View(), topics); !slices.Equal(got, want) {
				t.Errorf("%s, certified %t: got %v, want %v", node, certified, got, want)
			}
		}
	}
}

func TestOnlyAppliancesGetTheirKeys(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{
			Kind: networkkind.VPN.Name, Namespace: "shop", Name: "office", Spec: resource.Encode(&berthv1.VPN{Key: "psk"}), Status: &berthv1.ResourceStatus{NodeIds: []string{"n1"}},
		})
		tx.PutResource(&berthv1.Resource{
			Kind: networkkind.BGP.Name, Name: "edge", Spec: resource.Encode(&berthv1.BGP{Neighbors: []*berthv1.BGPNeighbor{{Password: "ops/bgp/a"}}}),
			Status: &berthv1.ResourceStatus{NodeIds: []string{"n2"}},
		})
	})
	topics := []*berthv1.Topic{berthv1.VariableTopic("shop", "psk"), berthv1.VariableTopic("ops", "bgp/a"), berthv1.VariableTopic("rival", "psk"), berthv1.VariableTopic("shop", "other")}
	for node, want := range map[string][]*berthv1.Topic{"n1": topics[:1], "n2": topics[1:2], "n3": nil} {
		if got := (&session{server: &Dispatcher{}, nodeID: node, certified: true}).permittedTopics(store.View(), topics); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", node, got, want)
		}
	}
}
