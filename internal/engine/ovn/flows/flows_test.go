package flows

import (
	"fmt"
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

// hairpin returns OVN's flow for a backend 10.0.0.host:82 of 10.0.0.9:port.
func hairpin(balancer, port, host int) string {
	return fmt.Sprintf(" cookie=%#x, table=68, priority=100,ct_mark=0x2/0x2,udp,reg1=0xa000009,reg2=%#x/0xffff,nw_src=10.0.0.%[3]d,nw_dst=10.0.0.%[3]d,tp_dst=82 "+
		"actions=set_field:0x80/0x80->reg10,learn(table=69,delete_learned,cookie=%#[1]x,OXM_OF_METADATA[],eth_type=0x800,NXM_OF_IP_SRC[],"+
		"ip_dst=10.0.0.9,nw_proto=17,NXM_OF_UDP_SRC[]=NXM_OF_UDP_DST[],load:0x1->NXM_NX_REG10[7])\n", balancer, port, host)
}

func TestTranslations(t *testing.T) {
	v6 := strings.NewReplacer("udp,", "udp6,", "nw_src", "ipv6_src", "nw_dst", "ipv6_dst", "ip_dst", "ipv6_dst", "10.0.0.", "fd00::")
	originals := dump + hairpin(5, 53, 3) + v6.Replace(hairpin(5, 53, 3)) + strings.Replace(hairpin(6, 80, 3), "udp,", "tcp,", 1)
	all := parse(originals + strings.ReplaceAll(strings.Join(copyChanges(parse(originals), true), "\n"), "add ", ""))
	want := [][2]string{
		{"ct_nw_dst=203.0.113.5", "ct_nw_src=10.0.0.5"},
		{"ct_nw_proto=17,ct_ipv6_dst=fd00::9,ct_tp_dst=0x35", "ct_ipv6_src=fd00::3,ct_tp_src=82"},
		{"ct_nw_proto=17,ct_nw_dst=10.0.0.9,ct_tp_dst=0x35", "ct_nw_src=10.0.0.3,ct_tp_src=82"},
	}
	if got := selectors(translations(all, true)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := selectors(translations(all, false)); !slices.Equal(got, want[:1]) {
		t.Errorf("on the kernel datapath, got %v, want %v", got, want[:1])
	}
}

func TestFormerBackends(t *testing.T) {
	var wide string
	for port := range 2048 {
		wide += hairpin(1, 1000+port, 3)
	}
	third := [][2]string{{"ct_nw_proto=17,ct_nw_dst=10.0.0.9,ct_tp_dst=0x35", "ct_nw_src=10.0.0.3,ct_tp_src=82"}}
	for name, c := range map[string]struct {
		before, after string
		want          [][2]string
	}{
		"one is added":                {hairpin(1, 53, 3), hairpin(1, 53, 3) + hairpin(1, 53, 4), nil},
		"one remains":                 {hairpin(1, 53, 3) + hairpin(1, 53, 4), hairpin(1, 53, 4), third},
		"another port remains":        {hairpin(1, 53, 3) + hairpin(1, 54, 3), hairpin(1, 54, 3), third},
		"another tenant has the same": {hairpin(1, 53, 3) + hairpin(2, 53, 3), hairpin(2, 53, 3), third},
		"a range of ports":            {wide, "", [][2]string{{"ct_nw_proto=17,ct_nw_dst=10.0.0.9", "ct_nw_src=10.0.0.3"}}},
	} {
		f := Follower{Dir: t.TempDir()}
		for _, flows := range []string{c.before, c.after} {
			if err := f.flushConnections(t.Context(), translations(parse(flows), true), false); err != nil {
				t.Fatal(err)
			}
		}
		if got := selectors(f.leaving); !slices.Equal(got, c.want) {
			t.Errorf("%s: the next pass flushes %v, want %v", name, got, c.want)
		}
	}
}

func TestFlushIsDueInTheSecondPass(t *testing.T) {
	rule, early, late := translation{Original: "a"}, translation{Original: "c", Port: "53"}, translation{Original: "b", Port: "53"}
	var due, leaving []translation
	for i, pass := range []struct {
		missed, due    []translation
		outdatedCopies bool
	}{
		{missed: []translation{early}},
		{missed: []translation{late, early}, due: []translation{early}},
		{}, // late has returned
		{missed: []translation{rule, late}},
		{missed: []translation{rule, late}, due: []translation{rule}, outdatedCopies: true},
		{missed: []translation{late}},
		{missed: []translation{late}, due: []translation{late}},
	} {
		if due, leaving = partition(pass.missed, leaving, pass.outdatedCopies); !slices.Equal(due, pass.due) {
			t.Errorf("pass %d flushes %v, want %v", i, due, pass.due)
		}
	}
}

func TestBackendsAreKeptWhileCopiesAreOutdated(t *testing.T) {
	f, backends := Follower{Dir: t.TempDir()}, translations(parse(hairpin(1, 53, 3)+hairpin(1, 53, 4)), true)
	for i, current := range [][]translation{backends, backends[1:], nil, nil} {
		if err := f.flushConnections(t.Context(), current, i < 3); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(f.leaving, backends) {
		t.Errorf("the next pass flushes %v, want %v", f.leaving, backends)
	}
}

func TestRulesAreKnownWhileTheyCannotBeSaved(t *testing.T) {
	f, rules := Follower{Dir: filepath.Join(t.TempDir(), "missing")}, translations(parse(dump+hairpin(1, 53, 3)), true)
	for _, current := range [][]translation{rules, nil} {
		if f.flushConnections(t.Context(), current, false) == nil {
			t.Fatal("the rules were saved in a missing directory")
		}
	}
	if !slices.Equal(f.leaving, rules) {
		t.Errorf("the removed rules are %v, want %v", f.leaving, rules)
	}
	if err := os.Mkdir(f.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := f.flushConnections(t.Context(), rules, false); err != nil {
		t.Fatal(err)
	}
	restarted := Follower{Dir: f.Dir}
	if err := restarted.flushConnections(t.Context(), nil, false); err != nil || !slices.Equal(restarted.leaving, rules) {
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
