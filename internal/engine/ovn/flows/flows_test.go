package flows

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const dump = `
 cookie=0x1, table=15, priority=100,ip,metadata=0x3,nw_dst=203.0.113.5 actions=ct(commit,table=16,zone=NXM_NX_REG11[0..15],nat(dst=10.0.0.5))
 cookie=0x2, table=20, priority=120,ct_state=+new+trk,udp,nw_dst=10.0.0.9,tp_dst=53 actions=group:1
 cookie=0x3, table=20, priority=120,ct_state=+new+trk,udp,nw_dst=10.0.0.9,tp_dst=54 actions=group:2
 table=44, priority=2002,udp,tp_dst=80 actions=conjunction(7,1/2)
 table=44, priority=2002,udp,tp_dst=81 actions=conjunction(8,1/2)
 table=44, priority=2003,udp,tp_dst=68 actions=conjunction(9,1/2)
 cookie=0x4, table=44, priority=2004,udp,tp_dst=82 actions=drop
`

func TestTranslations(t *testing.T) {
	want := []translation{{"ct_nw_dst=203.0.113.5", "ct_nw_src=10.0.0.5"}}
	if got := translations(parse(dump)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRulesAreKnownWhileTheyCannotBeSaved(t *testing.T) {
	f, rules := Follower{Dir: filepath.Join(t.TempDir(), "missing")}, translations(parse(dump))
	for _, current := range [][]translation{rules, nil} {
		if f.flushConnections(t.Context(), current) == nil {
			t.Fatal("the rules were saved in a missing directory")
		}
	}
	if !slices.Equal(f.leaving, rules) {
		t.Errorf("the removed rules are %v, want %v", f.leaving, rules)
	}
	if err := os.Mkdir(f.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := f.flushConnections(t.Context(), rules); err != nil {
		t.Fatal(err)
	}
	restarted := Follower{Dir: f.Dir}
	if err := restarted.flushConnections(t.Context(), nil); err != nil || !slices.Equal(restarted.leaving, rules) {
		t.Errorf("after a restart, the removed rules are %v (%v), want %v", restarted.leaving, err, rules)
	}
}

func TestCopiesConverge(t *testing.T) {
	added := copyChanges(parse(dump), true)
	text := strings.Join(added, "\n")
	if len(added) != 4+len(reorderFlows()) || !strings.Contains(text, "ct_mark=54 actions=group:2") || !strings.Contains(text, "=conjunction(7,1/2),conjunction(8,1/2)") {
		t.Errorf("wrong copies:\n%s", text)
	}
	copies := strings.ReplaceAll(text, "add ", "")
	if again := copyChanges(parse(dump+copies), true); len(again) > 0 {
		t.Errorf("a second pass has changes: %q", again)
	}
	if orphans := copyChanges(parse(copies), true); len(orphans) != 3 || !strings.HasPrefix(orphans[0], "delete ") {
		t.Errorf("without the originals: %q", orphans)
	}
}

func TestKernelRecordsThePortOfReassembledDatagrams(t *testing.T) {
	const store = "set_field:0xfd000000000000000000000000000009->xxreg1,set_field:0x3500000000/0xffff00000000->xxreg0,"
	got := copyChanges(parse(dump+`
 table=14, priority=120,udp6,reg0=0x4/0x4,metadata=0x2,ipv6_dst=fd00::9,tp_dst=53 actions=`+store+`ct(table=15,nat)
 table=14, priority=120,tcp6,reg0=0x4/0x4,metadata=0x2,ipv6_dst=fd00::9,tp_dst=53 actions=`+store+`ct(table=15,nat)
`), false)
	const want = ",table=15,priority=65534,metadata=0x2,reg2=0/0xffff,ct_state=+trk-inv-rpl,udp6,ct_ipv6_dst=fd00::9,ct_nw_proto=17,ct_tp_dst=53 actions=" + store + "resubmit(,15)"
	if len(got) != 1 || !strings.HasSuffix(got[0], want) {
		t.Errorf("got %q, want one command that ends in %q", got, want)
	}
}

func TestFragmentsDoNotBypassSNATLookup(t *testing.T) {
	got := sharedAddressCopies(parse(`
 table=12, priority=120,udp,metadata=0x3,nw_dst=203.0.113.5,tp_dst=53 actions=resubmit(,13)
 table=12, priority=100,ip,metadata=0x3,nw_dst=203.0.113.5 actions=ct(table=13,nat)
 table=12, priority=100,ip,metadata=0x4,nw_dst=203.0.113.6 actions=ct(table=13,nat)
`))
	if want := []string{"table=12,ip,metadata=0x3,nw_dst=203.0.113.5,nw_frag=yes,priority=121 actions=ct(table=13,nat)"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBypassesStayWithinTheirSwitch(t *testing.T) {
	all := parse(`
 priority=100,in_port=3 actions=set_field:0x7->reg13,set_field:0x2->reg11,set_field:0x3->metadata,resubmit(,8)
 priority=100,in_port=4 actions=set_field:0x8->reg13,set_field:0x4->metadata,resubmit(,8)
 priority=100,in_port=5 actions=set_field:0xa/0xffff->reg13,set_field:0x3->metadata,resubmit(,8)
 table=20, priority=120,udp,metadata=0x3,nw_dst=10.0.0.9,tp_dst=53 actions=group:1
 table=20, priority=120,udp,metadata=0x3,nw_dst=10.0.0.9,tp_dst=54 actions=group:2
`)
	known, got := newBypasses(all, map[string]bool{})
	if want := []bypass{{7, "nw_", "10.0.0.9"}, {10, "nw_", "10.0.0.9"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if _, got = newBypasses(all, known); got != nil {
		t.Errorf("a second pass flushes %v", got)
	}
}
