package network

import (
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/core/hook"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestQualifiedHostname(t *testing.T) {
	task := &hook.Task{
		Alloc: hook.Alloc{Assigned: &berthv1.Alloc{Namespace: "shop"}, Group: &berthv1.Group{Services: []*berthv1.Service{
			{Name: "web", Tags: []string{"front"}}, {Name: "peers", Tags: []string{"db-${INDEX}"}},
		}}},
		Expand: func(_, text string) (string, error) { return strings.ReplaceAll(text, "${INDEX}", "0"), nil },
	}
	for hostname, want := range map[string]string{"db-0": "db-0.peers.shop.berth db-0", "other-0": "other-0"} {
		if got := hostNames(task, hostname); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
