package condition

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/network/uplink"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	hostUse = "host"
	// maxStack limits how many layers of interfaces are searched for bonds.
	maxStack = 4
)

// uplinks reads the state of the node's uplinks once in each round.
type uplinks struct {
	host
	configured  []string
	tenantLinks func() []uplink.Link

	// ofHost names the uplinks of the host itself.
	ofHost []string
	// members has the last members of each bond, since an interface that disappears also leaves its bond.
	members map[string][]string
	current []uplink.Uplink
	// stable is the last state that was the same in two rounds, which keeps a flapping link out of Raft.
	stable []uplink.Uplink
}

func (u *uplinks) refresh() {
	if len(u.configured) > 0 {
		u.ofHost = u.configured
	} else if name := u.defaultInterface(); name != "" { // the route disappears when its interface is set down
		u.ofHost = []string{name}
	}
	links := map[string]uplink.Link{}
	for _, name := range u.ofHost {
		links[name] = uplink.Link{Name: name, Use: hostUse}
	}
	if u.tenantLinks != nil {
		for _, l := range u.tenantLinks() {
			if other, shared := links[l.Name]; shared {
				if l.Use = other.Use + ", " + l.Use; l.Ports == nil {
					l.Ports = other.Ports
				}
			}
			links[l.Name] = l
		}
	}
	var next []uplink.Uplink
	for _, name := range slices.Sorted(maps.Keys(links)) {
		// A plain interface of the host has only the condition uplink-down.
		if described := u.describe(links[name]); described.Use != hostUse || described.Members != nil {
			next = append(next, described)
		}
	}
	if u.stable == nil || reflect.DeepEqual(next, u.current) {
		u.stable = next
	}
	u.current = next
}

func (u *uplinks) describe(l uplink.Link) uplink.Uplink {
	d := uplink.Uplink{Name: l.Name, Use: l.Use, State: uplink.Down}
	switch {
	case l.Ports == nil:
		d.State, d.Members = u.linkState(l.Name), u.bondMembers(l.Name, maxStack)
	case len(l.Ports) == 0: // a bridge without devices has no link to lose
		d.State = uplink.Up
	}
	for _, port := range l.Ports {
		for _, device := range port {
			state := u.linkState(device)
			if state == uplink.Up {
				d.State = state
			}
			if len(port) > 1 {
				d.Members = append(d.Members, uplink.Member{Name: device, State: state})
			}
			d.Members = append(d.Members, u.bondMembers(device, maxStack)...)
		}
	}
	if d.State == uplink.Up && slices.ContainsFunc(d.Members, uplink.Member.Failed) {
		d.State = uplink.Degraded
	}
	return d
}

func (h host) readLink(name, file string) string {
	text, _ := h.read(filepath.Join("sys/class/net", name, file)) // most files exist only for some kinds of link
	return text
}

func (h host) linkState(name string) string {
	switch h.readLink(name, "operstate") {
	case "":
		return uplink.Missing
	case "down", "lowerlayerdown", "notpresent":
		return uplink.Down
	}
	return uplink.Up
}

// bondMembers returns the members of a bond, or of the bonds below a VLAN interface or Linux bridge.
func (u *uplinks) bondMembers(name string, depth int) (members []uplink.Member) {
	if slaves, err := u.read(filepath.Join("sys/class/net", name, "bonding/slaves")); err == nil {
		present, last := strings.Fields(slaves), u.members[name]
		if len(present) >= len(last) { // otherwise a member has left, and nothing has replaced it
			last = nil
		}
		u.members[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(present, last))))
		for _, member := range u.members[name] {
			state := uplink.Missing
			if slices.Contains(present, member) {
				state = u.memberState(name, member)
			}
			members = append(members, uplink.Member{Name: member, State: state})
		}
		return members
	}
	entries, _ := os.ReadDir(filepath.Join(u.root, "sys/class/net", name)) // a missing interface has no members
	for _, entry := range entries {
		if lower, ok := strings.CutPrefix(entry.Name(), "lower_"); ok && depth > 0 {
			members = append(members, u.bondMembers(lower, depth-1)...)
		}
	}
	return members
}

func (h host) memberState(bond, member string) string {
	monitored, aggregator := h.readLink(member, "bonding_slave/mii_status"), h.readLink(bond, "bonding/ad_aggregator")
	switch state := h.linkState(member); {
	case state != uplink.Up: // a bond without link monitoring considers every member up
		return state
	case monitored != "" && monitored != "up":
		return uplink.Down
	case aggregator != "" && aggregator != h.readLink(member, "bonding_slave/ad_aggregator_id"):
		return uplink.Unaggregated
	case h.readLink(member, "bonding_slave/state") == "backup":
		return uplink.Standby
	}
	return uplink.Up
}

// checkHost checks the links of the configured interfaces, or else of the default route.
func (u *uplinks) checkHost(active *berthv1.NodeCondition) Result {
	if u.ofHost == nil {
		u.ofHost = active.GetSubjects()
	}
	var r Result
	var down, evidence []string
	for _, name := range u.ofHost {
		state, err := u.read(filepath.Join("sys/class/net", name, "operstate"))
		switch {
		case u.linkState(name) == uplink.Down:
			down, evidence = append(down, name), append(evidence, name+" has operstate "+state)
		case err != nil && len(u.configured) > 0:
			r = cannotCheck(err)
		}
	}
	if len(down) > 0 {
		r = Failed("no link on %s", strings.Join(down, ", "))
		r.Subjects, r.Evidence = down, evidence
	}
	return r
}

// checkTenants checks the links that tenant networks use. It is separate from checkHost, because the
// node can still run all other work.
func (u *uplinks) checkTenants(*berthv1.NodeCondition) Result {
	return u.report("no link on %s", func(l uplink.Uplink) bool {
		return l.State == uplink.Missing && l.Use != hostUse || l.State == uplink.Down && !slices.Contains(u.ofHost, l.Name)
	})
}

func (u *uplinks) checkBonds(*berthv1.NodeCondition) Result {
	return u.report("the bond of %s has lost a member", func(l uplink.Uplink) bool { return l.State == uplink.Degraded })
}

// report returns a failure that names the faulty uplinks, if there are any.
func (u *uplinks) report(format string, faulty func(uplink.Uplink) bool) (r Result) {
	var names, evidence []string
	for _, l := range u.current {
		if !faulty(l) {
			continue
		}
		names, evidence = append(names, l.Name), append(evidence, fmt.Sprintf("%s (%s) is %s", l.Name, l.Use, l.State))
		for _, m := range l.Members {
			if m.Failed() {
				evidence = append(evidence, fmt.Sprintf("member %s is %s", m.Name, m.State))
			}
		}
	}
	if names != nil {
		r = Failed(format, strings.Join(names, ", "))
		r.Subjects, r.Evidence = names, evidence
	}
	return r
}
