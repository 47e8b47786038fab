package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// checkedLog appends a CRC-32C to each entry's Extensions. raft-wal verifies only the last batch
// of a segment when it opens the log, and corruption in earlier batches must not reach the state
// machine. The checksum is not in a custom codec, because raft-wal v0.4.0 cannot open logs that
// were written with one.
type checkedLog struct{ raft.LogStore }

// errCorruptEntry is wrapped by GetLog's error for a damaged entry.
var errCorruptEntry = fmt.Errorf("an entry of the log does not match its checksum: %w", errDamaged)

// entryChecksum returns the checksum of all fields that Raft uses.
func entryChecksum(l *raft.Log, extensions []byte) uint32 {
	var head [25]byte
	binary.LittleEndian.PutUint64(head[0:], l.Index)
	binary.LittleEndian.PutUint64(head[8:], l.Term)
	binary.LittleEndian.PutUint64(head[16:], uint64(len(l.Data)))
	head[24] = byte(l.Type)
	sum := crc32.Update(crc32.Checksum(head[:], castagnoli), castagnoli, l.Data)
	return crc32.Update(sum, castagnoli, extensions)
}

// StoreLog implements raft.LogStore.
func (c checkedLog) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It does not modify the entries.
func (c checkedLog) StoreLogs(logs []*raft.Log) error {
	sealed := make([]raft.Log, len(logs))
	out := make([]*raft.Log, len(logs))
	for i, l := range logs {
		sealed[i] = *l
		ext := make([]byte, 0, len(l.Extensions)+4)
		sealed[i].Extensions = binary.LittleEndian.AppendUint32(append(ext, l.Extensions...), entryChecksum(l, l.Extensions))
		out[i] = &sealed[i]
	}
	return c.LogStore.StoreLogs(out)
}

// GetLog implements raft.LogStore.
func (c checkedLog) GetLog(index uint64, l *raft.Log) (err error) {
	defer func() { // raft-wal's decoder may panic on a damaged length
		if r := recover(); r != nil {
			err = fmt.Errorf("entry %d: %w: %v", index, errCorruptEntry, r)
		}
	}()
	if err := c.LogStore.GetLog(index, l); err != nil {
		if errors.Is(err, raft.ErrLogNotFound) {
			return raft.ErrLogNotFound // Raft compares it with ==
		}
		return fmt.Errorf("entry %d: %w", index, err)
	}
	n := len(l.Extensions) - 4
	if n < 0 || l.Index != index || binary.LittleEndian.Uint32(l.Extensions[n:]) != entryChecksum(l, l.Extensions[:n]) {
		return fmt.Errorf("entry %d: %w", index, errCorruptEntry)
	}
	l.Extensions = l.Extensions[:n:n]
	if n == 0 {
		l.Extensions = nil
	}
	return nil
}

// IsMonotonic implements raft.MonotonicLogStore.
func (c checkedLog) IsMonotonic() bool {
	s, ok := c.LogStore.(raft.MonotonicLogStore)
	return ok && s.IsMonotonic()
}
