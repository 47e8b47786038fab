package rows

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
)

// IDs derives the allocation IDs of an entry from a base of 16 random bytes, so they take no space
// in the log. They look like random UUIDs. The first 8 digits, which users type as a prefix, are
// pseudo-random. The last 4 are a counter and the rest are constant, so an index can store an
// entry's allocations together.
type IDs struct {
	base ID
	// v1Cipher is set for format 1, in which the nth ID is n encrypted with the base as an AES-128
	// key.
	v1Cipher cipher.Block
}

// NewIDs returns the IDs for a base.
func NewIDs(base ID) *IDs {
	base[6] = base[6]&0x0f | 0x40 // version 4: random
	base[8] = base[8]&0x3f | 0x80 // the variant of RFC 9562
	return &IDs{base: base}
}

// idsForFormat returns the IDs for a placement format.
func idsForFormat(version byte, base ID) *IDs {
	if version != 1 {
		return NewIDs(base)
	}
	block, err := aes.NewCipher(base[:])
	if err != nil {
		panic(err) // only possible with a wrong key length
	}
	return &IDs{v1Cipher: block}
}

// At returns the nth ID. n must be below MaxRows.
func (d *IDs) At(n int) ID {
	if d.v1Cipher != nil {
		return d.v1At(n)
	}
	const golden = 0x9E3779B1 // odd, so the prefixes within an entry are distinct
	id := d.base
	binary.BigEndian.PutUint32(id[:], binary.BigEndian.Uint32(id[:])+uint32(n)*golden)
	binary.BigEndian.PutUint16(id[14:], uint16(n))
	return id
}

func (d *IDs) v1At(n int) (id ID) {
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	d.v1Cipher.Encrypt(id[:], id[:])
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}
