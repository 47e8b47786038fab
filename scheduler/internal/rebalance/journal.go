package rebalance

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Journal records the moves that a policy has started: the instance, the node that it left and the
// time. It is the policy's budget and its memory. Names are stored as 32-bit hashes, so that 1000
// moves fit in a log entry. A collision can only prevent a move.
type Journal []byte

// entrySize is the size of an entry: two hashes and the Unix time in seconds.
const entrySize = 12

type entry struct {
	instance, node uint32
	time           time.Time
}

func hashOf(text string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(text))
	return h.Sum32()
}

type instance interface {
	GetNamespace() string
	GetJob() string
	GetGroup() string
	GetIndex() uint32
}

func hashOfInstance(i instance) uint32 {
	return hashOf(fmt.Sprintf("%s/%s/%s/%d", i.GetNamespace(), i.GetJob(), i.GetGroup(), i.GetIndex()))
}

// Len returns the number of moves.
func (j Journal) Len() int { return len(j) / entrySize }

func (j Journal) at(i int) entry {
	b, order := j[i*entrySize:], binary.BigEndian
	return entry{order.Uint32(b), order.Uint32(b[4:]), time.Unix(int64(order.Uint32(b[8:])), 0)}
}

// Add returns the journal with a move that started at now. It does not modify j.
func (j Journal) Add(m *berthv1.Move, now time.Time) Journal {
	j = slices.Clip(j[:j.Len()*entrySize])
	seconds := now.Add(time.Second - 1).Unix() // rounded up, so that an entry never expires early
	for _, word := range []uint32{hashOfInstance(m), hashOf(m.GetFromNodeId()), uint32(seconds)} {
		j = binary.BigEndian.AppendUint32(j, word)
	}
	return j
}

// Since returns the journal without the moves that started at or before t.
func (j Journal) Since(t time.Time) Journal {
	for j.Len() > 0 && !j.at(0).time.After(t) {
		j = j[entrySize:]
	}
	return j
}

// Oldest returns the time of the first move. The journal must not be empty.
func (j Journal) Oldest() time.Time { return j.at(0).time }
