package flows

import (
	"slices"
	"strconv"
	"strings"
)

// flow is an OpenFlow rule in the syntax of ovs-ofctl.
type flow struct {
	cookie uint64
	// match has the table, the priority and the match fields, as "NAME=VALUE" or a protocol's name.
	match   []string
	actions string
}

// parse reads the output of "ovs-ofctl dump-flows --no-stats".
func parse(dump string) (all []flow) {
	for line := range strings.Lines(dump) {
		head, actions, ok := strings.Cut(line, "actions=")
		if !ok {
			continue
		}
		f := flow{match: strings.FieldsFunc(head, func(r rune) bool { return r == ',' || r == ' ' }), actions: strings.TrimSpace(actions)}
		f.cookie, _ = strconv.ParseUint(f.value("cookie"), 0, 64) // 0 is omitted
		all = append(all, f.without("cookie", "idle_timeout", "hard_timeout", "reset_counts", "send_flow_rem"))
	}
	return all
}

// value returns the value of a match field, or "".
func (f flow) value(name string) string {
	for _, field := range f.match {
		if key, value, _ := strings.Cut(field, "="); key == name {
			return value
		}
	}
	return ""
}

func (f flow) with(fields ...string) flow {
	f.match = slices.Concat(f.match, fields)
	return f
}

func (f flow) without(names ...string) flow {
	f.match = slices.DeleteFunc(slices.Clone(f.match), func(field string) bool {
		key, _, _ := strings.Cut(field, "=")
		return slices.Contains(names, key)
	})
	return f
}

// inState also requires flags of the connection's state, such as "+trk".
func (f flow) inState(flags ...string) flow {
	state := f.value("ct_state")
	for _, flag := range flags {
		if !strings.Contains(state, flag[1:]) {
			state += flag
		}
	}
	return f.without("ct_state").with("ct_state=" + state)
}

func (f flow) key() string { return strings.Join(f.match, ",") }

func (f flow) String() string { return f.key() + " actions=" + f.actions }

func (f flow) isUDP() bool {
	return slices.Contains(f.match, "udp") || slices.Contains(f.match, "udp6")
}

// balances reports whether the flow selects a backend for a UDP port.
func (f flow) balances() bool {
	return strings.Contains(f.actions, "group:") && f.isUDP() && f.value("tp_dst") != ""
}

// filtersAdvertisements reports whether the flow is from the ACL that keeps a standby gateway from answering IPv6
// hosts. OVN 25.03 passes neighbor discovery before any ACL, so it needs a copy on both datapaths.
func (f flow) filtersAdvertisements() bool {
	const guardPriority = "2003" // Berth's priority for guards, plus OVN's offset
	return f.value("icmp_type") == "136" && f.value("priority") == guardPriority
}

// preferred returns the flow with the next higher priority.
func (f flow) preferred() flow {
	priority, _ := strconv.Atoi(f.value("priority")) // OVN always sets one
	return f.without("priority").with("priority=" + strconv.Itoa(priority+1))
}
