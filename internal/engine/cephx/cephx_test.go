package cephx

import (
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"testing"
)

// A key is its type, its creation time, the length of its secret, and the secret.
func TestKeyEncoding(t *testing.T) {
	for keyType, pattern := range map[KeyType]string{AES: `^0100.{16}1000.{32}$`, AES256K: `^0200.{16}2000.{64}$`} {
		key := NewKey(keyType)
		data, err := base64.StdEncoding.DecodeString(key)
		if err != nil || !regexp.MustCompile(pattern).MatchString(hex.EncodeToString(data)) || TypeOf(key) != keyType {
			t.Errorf("%s: got %x of type %s, %v", keyType, data, TypeOf(key), err)
		}
	}
}
