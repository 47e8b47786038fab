package rows

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// MaxRows limits the rows of one entry, so that a few corrupt bytes cannot expand to billions.
const MaxRows = 1 << 15

// errShort reports that the input ends inside a record.
var errShort = errors.New("the data is truncated")

// decoder reads primitives and keeps the first error.
type decoder struct {
	b   []byte
	err error
}

func (r *decoder) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf(format, args...)
	}
	r.b = nil
}

func (r *decoder) byte() byte {
	if len(r.b) == 0 {
		r.fail("%w", errShort)
		return 0
	}
	c := r.b[0]
	r.b = r.b[1:]
	return c
}

// uint reads a number of at most limit.
func (r *decoder) uint(limit uint64) uint64 {
	if len(r.b) > 0 && r.b[0] < 0x80 && uint64(r.b[0]) <= limit { // the common case
		v := uint64(r.b[0])
		r.b = r.b[1:]
		return v
	}
	v, n := binary.Uvarint(r.b)
	switch {
	case n == 0:
		r.fail("%w", errShort)
		return 0
	case n < 0 || v > limit:
		r.fail("a number exceeds %d", limit)
		return 0
	}
	r.b = r.b[n:]
	return v
}

// int reads a number as binary.AppendVarint writes it.
func (r *decoder) int() int64 {
	v := r.uint(math.MaxUint64)
	return int64(v>>1) ^ -int64(v&1)
}

// bytes returns a slice of the input.
func (r *decoder) bytes() []byte {
	n := r.uint(1 << 20)
	if n > uint64(len(r.b)) {
		r.fail("%w", errShort)
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

func (r *decoder) id() (id ID) {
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

// version reads the format version, and fails if it is 0 or above newest.
func (r *decoder) version(newest byte) byte {
	v := r.byte()
	if r.err == nil && (v == 0 || v > newest) {
		r.fail("the data has format %d, but this server reads up to %d", v, newest)
	}
	return v
}

// checkUTF8 rejects text that a protobuf string cannot hold.
func checkUTF8(r *decoder, all ...string) bool {
	for _, s := range all {
		if !utf8.ValidString(s) {
			r.fail("a name is not valid UTF-8")
			return false
		}
	}
	return true
}

// unmarshal decodes an embedded message.
func unmarshal(r *decoder, m proto.Message) {
	if b := r.bytes(); r.err == nil {
		if err := proto.Unmarshal(b, m); err != nil {
			r.fail("decoding an embedded message: %w", err)
		}
	}
}
