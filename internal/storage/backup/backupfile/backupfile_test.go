package backupfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"testing"
)

func TestDamageIsDetectedWithoutThePassphrase(t *testing.T) {
	header := frame([]byte("wrapped keys"))
	for i := len(magic) + 4; i < len(header); i++ {
		flipped := bytes.Clone(header)
		flipped[i] ^= 1
		for _, file := range [][]byte{flipped, header[:i]} {
			if _, err := ReadHeader(bufio.NewReader(bytes.NewReader(file))); !errors.Is(err, ErrDamaged) {
				t.Errorf("damage at byte %d: %v", i, err)
			}
		}
	}
}

func FuzzReadHeader(f *testing.F) {
	f.Add(append(frame([]byte("keys")), "BERTHSNP"...))
	f.Add([]byte("BERTHSNP and a snapshot"))
	f.Add([]byte(magic + "\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, file []byte) {
		r := bufio.NewReader(bytes.NewReader(file))
		wrapped, err := ReadHeader(r)
		parts, _ := io.ReadAll(r)
		if wrapped != nil {
			parts = append(frame(wrapped), parts...)
		}
		if err == nil && !bytes.Equal(parts, file) {
			t.Errorf("header and snapshot are %q", parts)
		}
	})
}
