// Package cephx generates the keys of Ceph's authentication protocol. Servers, which need not have
// Ceph installed, generate a cluster's first keys, and agents those of their OSDs.
package cephx

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"time"
)

// NewKey returns a random key in the form of ceph-authtool --gen-print-key.
func NewKey() string {
	const aes, secretBytes = 1, 16
	key := binary.LittleEndian.AppendUint16(nil, aes)
	key = binary.LittleEndian.AppendUint32(key, uint32(time.Now().Unix()))
	key = binary.LittleEndian.AppendUint32(key, 0) // nanoseconds
	key = binary.LittleEndian.AppendUint16(key, secretBytes)
	secret := make([]byte, secretBytes)
	_, _ = rand.Read(secret) // it never fails
	return base64.StdEncoding.EncodeToString(append(key, secret...))
}
