package project

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCheckCaller(t *testing.T) {
	token := func(namespace, capabilities string, cluster ...string) *berthv1.Caller {
		rule := &berthv1.NamespaceRule{Name: namespace, Capabilities: strings.Fields(capabilities)}
		return &berthv1.Caller{Kind: "token", Mode: "enforce", Permissions: &berthv1.Policy{Cluster: cluster, Namespaces: []*berthv1.NamespaceRule{rule}}}
	}
	const all = "read submit storage network"
	for _, c := range []struct {
		caller *berthv1.Caller
		want   string
	}{
		{token("shop", all), "<nil>"},
		{token("shop", all, "cluster-read"), "<nil>"},
		{&berthv1.Caller{Kind: "anonymous", Mode: "off"}, "<nil>"},
		{&berthv1.Caller{Kind: "anonymous", Mode: "enforce"}, "lacks the capability submit"},
		{token("shop", all, "admin"), "cluster capability admin"},
		{token("shop*", all), `namespace "shop*"`},
		{token("other", all), `namespace "other"`},
		{token("shop", "read submit network"), "lacks the capability storage"},
	} {
		if got := fmt.Sprint(checkCaller(c.caller, "shop")); !strings.Contains(got, c.want) {
			t.Errorf("%v: got %s, want %s", c.caller, got, c.want)
		}
	}
}
