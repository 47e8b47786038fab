package state

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"iter"
	"strconv"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SnapshotVersion is the format that Write uses at the base feature level.
const SnapshotVersion = 3

// maxRecord limits a snapshot record, in bytes, so that a corrupt length cannot exhaust memory. A
// log entry is at most 2 MiB.
const maxRecord = 16 << 20

// records iterates over the view as snapshot records in their fixed order.
func (v *View) records() iter.Seq[*berthv1.SnapshotRecord] {
	return func(yield func(*berthv1.SnapshotRecord) bool) {
		ok := yield(&berthv1.SnapshotRecord{Record: &berthv1.SnapshotRecord_Header{Header: &berthv1.SnapshotHeader{
			Version: v.snapshotVersion(), FeatureLevel: v.featureLevel, Revision: v.revision, ClusterId: v.clusterID, LastSlurmId: v.lastSlurmID,
			Restores: v.restores,
		}}})
		for _, s := range registry {
			if c := s.snapshot; ok && c.save != nil {
				ok = c.save(&v.tables, func(value protoreflect.Value) bool {
					record := &berthv1.SnapshotRecord{}
					record.ProtoReflect().Set(c.field, value)
					return yield(record)
				})
			}
		}
	}
}

// Hash returns the SHA-256 of the view. Equal states have equal hashes.
func (v *View) Hash() []byte {
	sum := &recordHasher{h: sha256.New()}
	for r := range v.records() {
		if h := r.GetHeader(); h != nil {
			h.Restores = nil // they are history, not content, and a server below feature level 5 drops them
		}
		sum.add(r)
	}
	return sum.h.Sum(nil)
}

// recordHasher hashes records in a deterministic encoding.
type recordHasher struct {
	h   hash.Hash
	buf []byte
	n   uint64

	length [20]byte // buffer for a record's length in decimal
}

func (s *recordHasher) add(r *berthv1.SnapshotRecord) {
	var err error
	s.buf, err = proto.MarshalOptions{Deterministic: true}.MarshalAppend(s.buf[:0], r)
	if err != nil {
		// Only invalid UTF-8 fails, and everything stored was decoded from a valid entry.
		panic(fmt.Sprintf("state: record cannot be encoded: %v", err))
	}
	s.addEncoded(s.buf)
}

func (s *recordHasher) addEncoded(b []byte) {
	s.h.Write(append(strconv.AppendInt(s.length[:0], int64(len(b)), 10), ':'))
	s.h.Write(b)
	s.n++
}

// Write writes the view as a snapshot.
func (v *View) Write(w io.Writer) error {
	sum := &recordHasher{h: sha256.New()}
	buffered := bufio.NewWriterSize(w, 1<<20)
	for r := range v.records() {
		sum.add(r)
		if err := writeRecord(buffered, sum.buf); err != nil {
			return fmt.Errorf("writing record %d of the snapshot: %w", sum.n, err)
		}
	}
	end := &berthv1.SnapshotRecord{Record: &berthv1.SnapshotRecord_End{End: &berthv1.SnapshotEnd{Records: sum.n, Hash: sum.h.Sum(nil)}}}
	if _, err := protodelim.MarshalTo(buffered, end); err != nil {
		return fmt.Errorf("writing the end of the snapshot: %w", err)
	}
	if err := buffered.Flush(); err != nil {
		return fmt.Errorf("writing the snapshot: %w", err)
	}
	return nil
}

// writeRecord writes a length-prefixed record, as protodelim does.
func writeRecord(w *bufio.Writer, encoded []byte) error {
	for n := uint64(len(encoded)); ; n >>= 7 {
		if n < 0x80 {
			if err := w.WriteByte(byte(n)); err != nil {
				return err
			}
			break
		}
		if err := w.WriteByte(byte(n) | 0x80); err != nil {
			return err
		}
	}
	_, err := w.Write(encoded)
	return err
}
