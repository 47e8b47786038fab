// Package rows encodes placements and agent reports compactly. A placement takes five bytes, and
// almost nothing in a run of instances on one node, compared with about 200 as a message.
//
// Both encodings are a version byte followed by records, each starting with a type byte. Numbers
// are varints, zigzag if signed, and byte strings are length-prefixed. Records refer to earlier
// ones, so each name is written once.
//
// Readers return an error for invalid input, possibly after delivering some rows. Callers that
// cannot undo those must call Check first.
package rows

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// MaxRows limits the rows of one entry, so that a few corrupt bytes cannot expand to billions.
const MaxRows = 1 << 15

// errShort reports that the input ends inside a record.
var errShort = errors.New("it is truncated")

// in reads primitives and keeps the first error.
type in struct {
	b   []byte
	err error
}

func (r *in) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf(format, args...)
	}
	r.b = nil
}

func (r *in) byte() byte {
	if len(r.b) == 0 {
		r.fail("%w", errShort)
		return 0
	}
	c := r.b[0]
	r.b = r.b[1:]
	return c
}

// uint reads a number of at most max.
func (r *in) uint(max uint64) uint64 {
	if len(r.b) > 0 && r.b[0] < 0x80 && uint64(r.b[0]) <= max { // the common case
		v := uint64(r.b[0])
		r.b = r.b[1:]
		return v
	}
	v, n := binary.Uvarint(r.b)
	switch {
	case n == 0:
		r.fail("%w", errShort)
		return 0
	case n < 0 || v > max:
		r.fail("a number exceeds %d", max)
		return 0
	}
	r.b = r.b[n:]
	return v
}

// int reads a number as binary.AppendVarint writes it.
func (r *in) int() int64 {
	v := r.uint(math.MaxUint64)
	return int64(v>>1) ^ -int64(v&1)
}

// bytes returns a slice of the input.
func (r *in) bytes() []byte {
	n := r.uint(1 << 20)
	if n > uint64(len(r.b)) {
		r.fail("%w", errShort)
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

func (r *in) id() (id ID) {
	if len(r.b) < len(id) {
		r.fail("%w", errShort)
		return id
	}
	copy(id[:], r.b)
	r.b = r.b[len(id):]
	return id
}

func appendBytes[T string | []byte](b []byte, v T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

// version reads the first byte.
func (r *in) version(newest byte) byte {
	v := r.byte()
	if r.err == nil && (v == 0 || v > newest) {
		r.fail("it has format %d, this server reads up to %d", v, newest)
	}
	return v
}
