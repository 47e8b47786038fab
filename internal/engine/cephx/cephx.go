// Package cephx generates the keys of Ceph's authentication protocol. Servers, which need not have
// Ceph installed, generate a cluster's first keys, and agents those of their OSDs.
package cephx

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"time"
)

// KeyType is Ceph's name for the cipher of a key.
type KeyType string

const (
	// AES works with every release and client. Ceph considers it insecure (CVE-2025-30156).
	AES KeyType = "aes"
	// AES256K needs Ceph 19.2.6, 20.2.4 or later, and Linux 7.0 for the kernel's clients.
	AES256K KeyType = "aes256k"
)

// The numbers of the types in an encoded key.
const codeAES, codeAES256K = 1, 2

// NewKey returns a random key in the form of ceph-authtool --gen-print-key.
func NewKey(t KeyType) string {
	code, secret := uint16(codeAES), make([]byte, 16)
	if t == AES256K {
		code, secret = codeAES256K, make([]byte, 32)
	}
	_, _ = rand.Read(secret) // it never fails
	key := binary.LittleEndian.AppendUint16(nil, code)
	key = binary.LittleEndian.AppendUint32(key, uint32(time.Now().Unix()))
	key = binary.LittleEndian.AppendUint32(key, 0) // nanoseconds
	key = binary.LittleEndian.AppendUint16(key, uint16(len(secret)))
	return base64.StdEncoding.EncodeToString(append(key, secret...))
}

// TypeOf returns the type of a key from NewKey.
func TypeOf(key string) KeyType {
	if data, _ := base64.StdEncoding.DecodeString(key); len(data) >= 2 && binary.LittleEndian.Uint16(data) == codeAES256K {
		return AES256K
	}
	return AES
}
