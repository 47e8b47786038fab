package fabric

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// link is what one of the host's ports is connected to. An empty name is unknown.
type link struct {
	SpeedMbit uint32 `json:"speed_mbit"`
	Switch    string `json:"switch,omitempty"`
	Spine     string `json:"spine,omitempty"`
}

// links holds links by the names of their ports.
type links map[string]link

// update returns the link after a probe. It keeps what the probe has not found, unless the port now leads to another
// switch. It also keeps the highest speed, so that a degraded rail remains part of the fabric.
func (l link) update(found link) link {
	if found.Switch != "" && found.Switch != l.Switch {
		return found
	}
	l.SpeedMbit = max(l.SpeedMbit, found.SpeedMbit)
	if found.Spine != "" {
		l.Spine = found.Spine
	}
	return l
}

// place returns the names of the host's switch and spine. Only the fastest links count, because jobs do not use the
// management network. Several leaves are one switch, whose name is the same on all hosts with those leaves.
func (ls links) place() (leaf, spine string) {
	var fastest uint32
	for _, l := range ls {
		fastest = max(fastest, l.SpeedMbit)
	}
	var leaves []string
	for _, l := range ls {
		if l.SpeedMbit == fastest && l.Switch != "" {
			leaves, spine = append(leaves, l.Switch), firstName(spine, l.Spine)
		}
	}
	slices.Sort(leaves)
	switch leaves = slices.Compact(leaves); len(leaves) {
	case 0:
		return "", ""
	case 1:
		return leaves[0], spine
	}
	sum := sha256.Sum256([]byte(strings.Join(leaves, "\n")))
	return fmt.Sprintf("%s+%x", leaves[0], sum[:3]), spine
}

// firstName returns the smaller of two names, ignoring an empty one.
func firstName(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return min(a, b)
}
