package api

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

// TestMentionsAreRedactedWhateverTheWording also checks that a second server changes nothing more.
func TestMentionsAreRedactedWhateverTheWording(t *testing.T) {
	c := &call{permissions: acl.Compile([]string{"viewer:shop"}, nil)}
	mention := func(namespaces ...string) *berthv1.Mention {
		return &berthv1.Mention{Namespaces: namespaces, Anonymous: "anonymous"}
	}
	explanation := func(text string, namespaces ...string) proto.Message {
		return &berthv1.Explanation{
			Failed:   []*berthv1.FailedCheck{{Detail: text, DetailMention: mention(namespaces...)}},
			Remedies: []string{text, "add a node"}, RemedyMention: mention(namespaces...),
			Nearest: []*berthv1.NearMiss{{Shortfalls: []*berthv1.Shortfall{{
				HeldBy: []string{"own", text, "2 more"}, HeldByMentions: []*berthv1.Mention{mention("shop"), mention(namespaces...)},
			}}}},
		}
	}
	health := func(text string, namespaces ...string) proto.Message {
		return &berthv1.JobHealth{Reason: text, ReasonMention: mention(namespaces...)}
	}
	for _, build := range []func(string, ...string) proto.Message{explanation, health} {
		for _, tc := range []struct{ stored, want proto.Message }{
			{build("names", "shop"), build("names", "shop")},
			{build("names", "rival"), build("anonymous")},
			{build("names", "shop", "rival"), build("anonymous")},
		} {
			if got := redacted(c, redacted(c, tc.stored)); !proto.Equal(got, tc.want) {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		}
	}
}

// Tenants have cluster-read, and a backup target's status names every namespace with a repository.
func TestPrivateStatus(t *testing.T) {
	list := &berthv1.ListResourcesResponse{Resources: []*berthv1.Resource{{Kind: storagekind.BackupTarget.Name, Name: "default", Status: &berthv1.ResourceStatus{
		Reason:  "repository rival is damaged",
		Details: resource.Encode(&berthv1.BackupTargetStatus{Repositories: []*berthv1.BackupRepository{{Namespace: "rival", Name: "rival"}}}),
	}}}}
	as := func(role string) *berthv1.ListResourcesResponse {
		return redacted(&call{permissions: acl.Compile([]string{role}, nil)}, list)
	}
	if got := as("admin:shop"); len(got.GetResources()) != 1 || got.GetResources()[0].GetStatus().GetReason() == "" || strings.Contains(got.String(), "rival") {
		t.Errorf("a tenant sees %v", got)
	}
	if got := as("viewer").String(); strings.Count(got, "rival") != 3 {
		t.Errorf("a viewer of every namespace sees %s", got)
	}
}

// The history selects what a tenant may see, which includes items without a namespace.
func TestHistoryIsNotRedactedAgain(t *testing.T) {
	c := &call{permissions: acl.Compile([]string{"viewer:shop"}, nil)}
	for _, m := range []proto.Message{
		&berthv1.UsageAccounting{Rows: []*berthv1.UsageRow{{User: &berthv1.Author{Name: "alice"}, CpuHours: 1}}},
		&berthv1.ListHistoryResponse{Events: []*berthv1.HistoryEvent{{Kind: "node", Name: "n1"}}},
	} {
		if got := redacted(c, m); !proto.Equal(got, m) {
			t.Errorf("a tenant gets %v of %v", got, m)
		}
	}
}

func TestTenantsSeeTheMemoryOfTheirOwnVMs(t *testing.T) {
	own, rival := &berthv1.VMMemory{AllocId: "a", UsedMib: 1}, &berthv1.VMMemory{AllocId: "b", UsedMib: 2, Mergeable: true}
	all := &berthv1.NodeMemory{MergedMib: 5, Vms: []*berthv1.VMMemory{own, rival, {AllocId: "gone"}}}
	usage := &berthv1.NodeUsage{Allocs: []*berthv1.Alloc{{Id: "a", Namespace: "shop"}, {Id: "b", Namespace: "rival"}}, Memory: all}
	for role, want := range map[string]*berthv1.NodeMemory{
		"viewer": all, "admin:shop": {Vms: []*berthv1.VMMemory{own}}, "admin:rival": {MergedMib: 5, Vms: []*berthv1.VMMemory{rival}},
	} {
		if got := redacted(&call{permissions: acl.Compile([]string{role}, nil)}, usage).GetMemory(); !proto.Equal(got, want) {
			t.Errorf("%s sees %v, want %v", role, got, want)
		}
	}
}
