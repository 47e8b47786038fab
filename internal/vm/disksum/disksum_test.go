package disksum

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestSumDependsOnlyOnContent(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 1))
		disk := make([]byte, 1+r.IntN(1<<20))
		for range 1 + r.IntN(400) {
			disk[r.IntN(len(disk))] = byte(1 + r.IntN(255))
		}
		var offsets []int64
		chunks, stored := map[int64][]byte{}, make([]byte, 2<<20)
		for at, chunk := range Chunks(disk) {
			if at%Block != 0 || len(chunk) > MaxChunk || isZero(chunk[:min(Block, len(chunk))]) {
				t.Fatalf("seed %d: invalid chunk of %d bytes at %d", seed, len(chunk), at)
			}
			offsets, chunks[at] = append(offsets, at), chunk
		}
		r.Shuffle(len(offsets), func(i, j int) { offsets[i], offsets[j] = offsets[j], offsets[i] })
		var sent, read, moved, flipped Sum
		for _, at := range offsets {
			sent.Add(at, chunks[at])
			copy(stored[at:], chunks[at])
		}
		if read.Add(0, stored); sent != read || !bytes.Equal(stored[:len(disk)], disk) {
			t.Fatalf("seed %d: sent %x, read %x", seed, sent, read)
		}
		moved.Add(Block, stored)
		stored[r.IntN(len(stored))] ^= 1 << r.IntN(8)
		if flipped.Add(0, stored); moved == sent || flipped == sent {
			t.Fatalf("seed %d: a change keeps the checksum", seed)
		}
	}
}
