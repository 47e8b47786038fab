package consensus

import (
	"context"
	"slices"
	"strings"
)

// State is a server's state in gossip. The strings are part of the API.
type State string

// Gossip states. A Dead server is unreachable. A Left server announced that it was leaving.
const (
	Alive State = "alive"
	Dead  State = "dead"
	Left  State = "left"
)

// Member is a server in the gossip pool.
type Member struct {
	ID, Name      string
	State         State
	GossipAddress string
	RaftAddress   string
	GRPCAddress   string
	HTTPAddress   string
	Version       string
	Cluster       string

	// Expect is the server's BootstrapExpect.
	Expect int
	// Formed is set if the server has a Raft configuration, which forbids another bootstrap.
	Formed bool
	// Set identifies the Raft cluster that the server belongs to. It is generated at bootstrap,
	// and is empty until the server learns it.
	Set string
	// Promise is the digest of the initial peer set that the server agreed to.
	Promise string
	// Leaving is set if the server wants to be removed from the Raft configuration.
	Leaving bool
	// FeatureLevel is the highest feature level that the server supports; 0 means 1.
	FeatureLevel uint32
	// AuthMode is the authentication mode in effect, and ConfiguredAuthMode is the server's own
	// setting. Both are opaque to this package.
	AuthMode, ConfiguredAuthMode string
}

// Gossip discovers servers and detects failures. Its view may be stale, so it drives only
// bootstrap and Raft membership.
type Gossip interface {
	// Members returns all known servers, including this server and those that recently died or
	// left.
	Members() []Member
	// Update advertises this server's new metadata.
	Update(self Member) error
	// Join contacts the servers at these addresses, and returns how many responded.
	Join(ctx context.Context, addresses []string) (int, error)
	// Leave announces that this server is leaving permanently.
	Leave(ctx context.Context) error
	// Close stops gossiping without an announcement.
	Close() error
}

// StartGossip starts gossiping as self. changed is called when Members changes, and must not
// block.
type StartGossip func(self Member, changed func()) (Gossip, error)

// sortMembers orders by name, then ID.
func sortMembers(ms []Member) []Member {
	slices.SortFunc(ms, func(a, b Member) int {
		if c := strings.Compare(a.Name, b.Name); c != 0 {
			return c
		}
		return strings.Compare(a.ID, b.ID)
	})
	return ms
}
