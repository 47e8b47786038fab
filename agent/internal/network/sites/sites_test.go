package sites

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestFilter(t *testing.T) {
	f := newFilter(
		&berthv1.BGP{Asn: 65010, Subnets: []*berthv1.BGPSubnet{{Within: "10.64.0.0/16"}}},
		&berthv1.Appliance{Ports: []*berthv1.AppliancePort{{Addresses: []string{"203.0.113.2/24"}, OnLink: []string{"198.19.0.0/28"}}}})
	all, some := &berthv1.BGPNeighbor{Accept: []string{"0.0.0.0/0"}}, &berthv1.BGPNeighbor{Accept: []string{"172.20.0.0/16"}, AcceptDefault: true}
	for _, c := range []struct {
		neighbor *berthv1.BGPNeighbor
		to       string
		asn      uint32
		want     string
	}{
		{all, "10.0.0.0/8", 1, ""},
		{all, "0.0.0.0/0", 1, "accept_default"},
		{all, "203.0.113.80/32", 1, "this cluster"},
		{all, "198.19.0.5/32", 1, "this cluster"},
		{all, "10.64.3.0/24", 1, "this cluster"},
		{all, "169.254.1.0/30", 1, "reserved"},
		{all, "192.0.2.0/24", 65010, "AS path"},
		{some, "0.0.0.0/0", 1, ""},
		{some, "172.20.9.0/24", 1, ""},
		{some, "172.20.0.0/15", 1, "not within"},
		{some, "128.0.0.0/1", 1, "not within"},
		{&berthv1.BGPNeighbor{}, "172.20.0.0/16", 1, "not within"},
	} {
		got := f.refusal(c.neighbor, received{netip.MustParsePrefix(c.to), []uint32{65000, c.asn}})
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s from %v: got %q, want %q", c.to, c.neighbor, got, c.want)
		}
	}
}

func TestLimitUpdates(t *testing.T) {
	// config has a neighbor for each letter, which is its password.
	config := func(passwords string) []byte {
		var all []*neighbor
		for i, password := range passwords {
			all = append(all, &neighbor{address: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), password: string(password)})
		}
		return gobgpConfig(&berthv1.BGP{Asn: 65010}, netip.MustParseAddr("192.0.2.9"), all)
	}
	for _, c := range []struct {
		old, wanted string
		limit       int
		want        string
	}{
		{"aaa", "bbb", 1, "baa"}, {"baa", "bbb", 1, "bba"}, {"bba", "bbb", 1, "bbb"}, {"bbb", "bbb", 1, "bbb"},
		{"a", "bbb", 0, "abb"}, {"aaa", "b", 1, "b"},
	} {
		if got := limitUpdates(config(c.old), config(c.wanted), c.limit); string(got) != string(config(c.want)) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
	if got := limitUpdates(nil, config("ab"), 0); string(got) != string(config("ab")) {
		t.Errorf("the first configuration is %s", got)
	}
}

var charonLines = map[string]error{
	"2026-12-26 10:00:00 05[ENC] parsed IKE_AUTH response 1 [ N(AUTH_FAILED) ]":                          errWrongKey,
	"2026-12-26 10:00:00 05[ENC] generating INFORMATIONAL request 2 [ N(AUTH_FAILED) ]":                  errWrongKey,
	"2026-12-26 10:00:00 05[ENC] parsed IKE_SA_INIT response 0 [ N(NO_PROP) ]":                           errIKEProposal,
	"2026-12-26 10:00:00 05[ENC] parsed IKE_AUTH response 1 [ IDr AUTH N(NO_PROP) ]":                     errESPProposal,
	"2026-12-26 10:00:00 05[ENC] parsed CREATE_CHILD_SA response 2 [ N(TS_UNACCEPT) ]":                   errSubnets,
	"2026-12-26 10:00:00 05[IKE] retransmit 2 of request with message ID 0":                              errNoAnswer,
	"2026-12-26 10:00:00 05[ENC] generating IKE_SA_INIT response 0 [ N(NO_PROP) ]":                       nil, // a stranger's attempt
	"2026-12-26 10:00:00 05[ENC] parsed IKE_AUTH request 1 [ IDi N(AUTH_FAILED) ]":                       nil,
	"2026-12-26 10:00:00 05[CFG] looking for peer configs matching [x] parsed a response N(NO_PROP) ...": nil,
}

func TestDiagnose(t *testing.T) {
	for line, want := range charonLines {
		if got := diagnose([]string{line, ""}); !errors.Is(got, want) {
			t.Errorf("%s: got %v, want %v", line, got, want)
		}
	}
}

func FuzzLogs(f *testing.F) {
	for line := range charonLines {
		f.Add(line)
	}
	f.Add(`{"Code":2,"Key":"203.0.113.1","Subcode":2,"msg":"received notification"}`)
	f.Fuzz(func(t *testing.T, line string) {
		if diagnose([]string{line}) != nil && !strings.Contains(line, "N(") && !strings.Contains(line, "retransmit") {
			t.Error("a cause without a notification")
		}
		if len(notifications([]string{line})) > 1 {
			t.Error("one line changes several sessions")
		}
	})
}
