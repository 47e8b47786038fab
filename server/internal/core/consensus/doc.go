// Package consensus replicates a log between servers with hashicorp/raft, and tracks their
// membership with hashicorp/memberlist. Entries are opaque to it: the state machine is passed in
// as a raft.FSM.
//
// It owns the Raft log, the stable store and the snapshots under Config.DataDir, the Raft
// connections between servers, and gossip. It guarantees:
//
//   - An entry for which Propose succeeded is durable on a majority and applied locally.
//   - A cluster is bootstrapped once. A server that has state, has had state, or sees a server
//     that has state never bootstraps.
//   - The leader keeps the Raft configuration in sync with gossip. New servers join as nonvoters
//     and are promoted once they have caught up, and address changes are applied. Servers that
//     left are removed immediately, and dead ones after Timing.DeadGrace, provided that a quorum
//     remains.
//   - A damaged store or snapshot file causes an error that names the file and the remedy, never a
//     panic or wrong data.
//
// Package server creates and runs a Consensus. New opens the stores, OnLeadership registers
// leader-only tasks, and Run participates in the cluster until its context is cancelled. All other
// methods are safe for concurrent use, and return Unavailable before Run has started.
package consensus
