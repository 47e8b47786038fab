package image

import (
	"encoding/binary"
	"slices"
	"testing"
)

func FuzzBackingFormat(f *testing.F) {
	header := make([]byte, 104)
	copy(header, "QFI\xfb\x00\x00\x00\x03")
	binary.BigEndian.PutUint64(header[8:], 512)
	binary.BigEndian.PutUint32(header[100:], 104)
	header = slices.Concat(header, []byte("skip\x00\x00\x00\x01x.......\xe2\x79\x2a\xca\x00\x00\x00\x03raw"))
	if format, err := backingFormat(header); format != "raw" {
		f.Fatalf("got %q, %v", format, err)
	}
	f.Add(header)
	f.Add(header[:len(header)-1])
	f.Fuzz(func(t *testing.T, b []byte) {
		if format, err := backingFormat(b); format != "" && (err != nil || format != "raw" && format != "qcow2") {
			t.Errorf("got %q, %v", format, err)
		}
	})
}
