package recorder

import (
	"encoding/binary"
	"hash/fnv"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// HashNode returns the value that stands for a node's ID in the trace.
func HashNode(id string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id)) // it never fails
	return h.Sum64()
}

func hashAlloc(id state.AllocID) uint64 {
	const oddMultiplier = 0x9e3779b97f4a7c15
	return binary.BigEndian.Uint64(id[:8])*oddMultiplier + binary.BigEndian.Uint64(id[8:])
}

// grantKey selects the allocations that share a message.
type grantKey struct {
	namespace, job, group string
	created               uint64
	ended                 bool
	amount
}

type grantGroup struct {
	key     grantKey
	first   state.AllocRow
	message berthv1.SchedulingTrace_Grants
}

// grants collects allocations for the trace.
type grants struct {
	baseline bool
	all      []*grantGroup
	index    map[grantKey]*grantGroup
	last     *grantGroup
}

func (gs *grants) add(row *state.AllocRow, held amount) {
	key := grantKey{namespace: row.Namespace(), job: row.Job(), group: row.Group(), ended: row.Ended(), amount: held}
	if !key.ended {
		key.created = row.CreateRevision()
	}
	if gs.last == nil || gs.last.key != key {
		gs.last = gs.index[key]
	}
	if gs.last == nil {
		if gs.index == nil {
			gs.index = map[grantKey]*grantGroup{}
		}
		gs.last = &grantGroup{key: key, first: *row}
		gs.all, gs.index[key] = append(gs.all, gs.last), gs.last
	}
	m := &gs.last.message
	if m.Indexes = append(m.Indexes, row.Index()); !key.ended {
		m.Allocs, m.Nodes = append(m.Allocs, hashAlloc(row.ID())), append(m.Nodes, HashNode(row.NodeID()))
	}
}

func (gs *grants) describe(tx *state.Tx) (messages []*berthv1.SchedulingTrace_Grants) {
	for _, g := range gs.all {
		m, key := &g.message, g.key
		m.Namespace, m.Job, m.Group, m.Completed = key.namespace, key.job, key.group, key.ended
		m.CpuMilli, m.MemoryMib, m.GpuMilli = uint64(key.cpuMilli), uint64(key.memoryMiB), uint64(key.gpuMilli)
		onNode := func(v *berthv1.VolumeGrant) bool {
			return v.GetPool() == "" || tx.Volume(v.GetNamespace(), v.GetName(), g.first.NodeID()) != nil
		}
		m.LocalData = slices.ContainsFunc(g.first.Assignment().GetVolumes(), onNode) || tx.Job(key.namespace, key.job).KeepsLocalDisks(key.group)
		if gs.baseline && !key.ended {
			m.Time = g.first.Alloc().GetCreateTime().AsTime().UnixNano()
		}
		messages = append(messages, m)
	}
	return messages
}
