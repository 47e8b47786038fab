// Package disksum computes the checksum of an uploaded disk. The checksum ignores blocks of zeros and the order
// of the chunks, so a client can compute it from an archive in any order, and a node from the stored volume.
// It detects corruption, and authenticates nothing.
package disksum

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"iter"
)

const (
	// Block is the alignment of a chunk.
	Block = 4 << 10
	// MaxChunk is the maximum size of a chunk.
	MaxChunk = 256 << 10
	// Offset marks the last chunk that an agent receives, whose data is the checksum.
	Offset = -1
)

var zeros [Block]byte

// Sum is the checksum of the chunks that were added. The zero value is that of an empty disk.
type Sum uint64

// Add adds a chunk whose offset is a multiple of Block. An incomplete last block is padded with zeros.
func (s *Sum) Add(offset int64, data []byte) {
	table := crc32.MakeTable(crc32.Castagnoli) // cached after the first call
	for at := 0; at < len(data); at += Block {
		if block := data[at:min(at+Block, len(data))]; !isZero(block) {
			crc := crc32.Update(crc32.Checksum(block, table), table, zeros[len(block):])
			*s += Sum(uint64(crc)+1) * Sum(2*((offset+int64(at))/Block)+1)
		}
	}
}

// Bytes returns the checksum in big-endian byte order.
func (s Sum) Bytes() []byte { return binary.BigEndian.AppendUint64(nil, uint64(s)) }

func isZero(block []byte) bool { return bytes.Equal(block, zeros[:len(block)]) }

// Chunks yields the parts of data that have no block of zeros, with their offsets in data.
func Chunks(data []byte) iter.Seq2[int64, []byte] {
	return func(yield func(int64, []byte) bool) {
		for start := 0; start < len(data); {
			end := start
			for end < len(data) && end-start < MaxChunk && !isZero(data[end:min(end+Block, len(data))]) {
				end = min(end+Block, len(data))
			}
			if end == start {
				end += Block
			} else if !yield(int64(start), data[start:end]) {
				return
			}
			start = end
		}
	}
}
