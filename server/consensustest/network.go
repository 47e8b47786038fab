// Package consensustest runs a cluster of servers in one process, and in virtual time inside a
// testing/synctest bubble. It provides a network for Raft and gossip that can drop, delay and
// duplicate messages and be partitioned, and stores that outlive their server and can be slow.
//
// To crash a server, partition it and cancel the context of its Run. To restart it, create a new
// Consensus on the same stores with a new Transport. After the last Run returns, a bubble must
// sleep for about a minute, because hashicorp/raft does not wait for its in-flight calls to time
// out.
//
// Only tests import this package.
package consensustest

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Fault describes what happens to one message.
type Fault struct {
	Lose  bool          // dropped; the sender times out
	Twice bool          // delivered again right after the reply
	Delay time.Duration // delivered this much later
}

// Network connects the servers of a test by ID. Create it with NewNetwork.
type Network struct {
	timeout time.Duration

	mu     sync.Mutex
	group  map[string]int // partition of each server; 0 by default
	fault  func(from, to string) Fault
	nodes  map[raft.ServerAddress]*raft.InmemTransport
	owners map[raft.ServerAddress]string
	gossip map[string]*fakeGossip
}

// NewNetwork returns a network whose Raft calls time out after 500 ms.
func NewNetwork() *Network {
	return &Network{timeout: 500 * time.Millisecond, group: map[string]int{}, nodes: map[raft.ServerAddress]*raft.InmemTransport{},
		owners: map[raft.ServerAddress]string{}, gossip: map[string]*fakeGossip{}}
}

// Partition splits the network so that servers in different groups cannot reach each other.
// Unnamed servers form one more group. Without groups, it heals the network.
func (n *Network) Partition(groups ...[]string) {
	n.mu.Lock()
	n.group = map[string]int{}
	for i, ids := range groups {
		for _, id := range ids {
			n.group[id] = i + 1
		}
	}
	n.mu.Unlock()
	n.propagate()
}

// SetFault calls f, concurrently, for each Raft message. nil disables faults.
func (n *Network) SetFault(f func(from, to string) Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.fault = f
}

// reaches reports whether two servers are in the same partition. The lock must be held.
func (n *Network) reaches(from, to string) bool { return n.group[from] == n.group[to] }

// Transport attaches a server at an address, replacing any previous one.
func (n *Network) Transport(id string, address raft.ServerAddress) raft.Transport {
	_, inner := raft.NewInmemTransportWithTimeout(address, n.timeout)
	n.mu.Lock()
	defer n.mu.Unlock()
	for a, t := range n.nodes {
		if a != address {
			inner.Connect(a, t)
			t.Connect(address, inner)
		}
	}
	n.nodes[address], n.owners[address] = inner, id
	return &transport{InmemTransport: inner, net: n, id: id, address: address}
}

var errLost = errors.New("the message was lost")

// deliver calls send, subject to faults. As in production, a message is not delivered if the
// target server is no longer at the address.
func (n *Network) deliver(from string, id raft.ServerID, to raft.ServerAddress, send func() error) error {
	n.mu.Lock()
	owner := n.owners[to]
	reaches := owner == string(id) && n.reaches(from, owner)
	f := Fault{}
	if n.fault != nil {
		f = n.fault(from, owner)
	}
	n.mu.Unlock()
	time.Sleep(f.Delay)
	if f.Lose || !reaches {
		time.Sleep(n.timeout)
		return errLost
	}
	err := send()
	if f.Twice && err == nil {
		err = send()
	}
	return err
}

// transport is one server's end of the network.
type transport struct {
	*raft.InmemTransport
	net     *Network
	id      string
	address raft.ServerAddress
}

// AppendEntriesPipeline is unsupported, so that every message goes through AppendEntries.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return t.net.deliver(t.id, id, to, func() error { return t.InmemTransport.AppendEntries(id, to, req, resp) })
}

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.net.deliver(t.id, id, to, func() error { return t.InmemTransport.RequestVote(id, to, req, resp) })
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.net.deliver(t.id, id, to, func() error { return t.InmemTransport.RequestPreVote(id, to, req, resp) })
}

// TimeoutNow implements raft.Transport.
func (t *transport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.net.deliver(t.id, id, to, func() error { return t.InmemTransport.TimeoutNow(id, to, req, resp) })
}

// InstallSnapshot implements raft.Transport. A stream can be dropped but not duplicated.
func (t *transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	sent := false
	return t.net.deliver(t.id, id, to, func() error {
		if sent {
			return nil
		}
		sent = true
		return t.InmemTransport.InstallSnapshot(id, to, req, resp, data)
	})
}

// Close implements raft.WithClose.
func (t *transport) Close() error {
	n := t.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[t.address] == t.InmemTransport {
		delete(n.nodes, t.address)
		delete(n.owners, t.address)
		for _, other := range n.nodes {
			other.Disconnect(t.address)
		}
	}
	return t.InmemTransport.Close()
}
