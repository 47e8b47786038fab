package rows

// ID is an allocation ID: the 16 bytes of a UUID. Its canonical form has 36 lower-case characters.
type ID [16]byte

// ParseID parses the canonical form and reports whether it is valid.
func ParseID[T string | []byte](s T) (id ID, ok bool) {
	if len(s) != 36 || s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-' {
		return id, false
	}
	for i, at := range digitOffsets {
		hi, lo := HexValue(s[at]), HexValue(s[at+1])
		if hi|lo == notHex {
			return ID{}, false
		}
		id[i] = hi<<4 | lo
	}
	return id, true
}

// digitOffsets is the offset of each byte's two digits in the canonical form.
var digitOffsets = [16]uint8{0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34}

const hexDigits = "0123456789abcdef"

const notHex = 0xff

// HexValue returns the value of a lower-case hex digit, or 255.
func HexValue(c byte) byte { return fromHex[c] }

// fromHex maps lower-case hex digits to their values.
var fromHex = func() (t [256]byte) {
	for i := range t {
		t[i] = notHex
	}
	for i, c := range hexDigits {
		t[c] = byte(i)
	}
	return t
}()

// String returns the canonical form.
func (id ID) String() string {
	b := id.Text()
	return string(b[:])
}

// Text returns the canonical form.
func (id ID) Text() (b [36]byte) {
	for i, at := range digitOffsets {
		b[at], b[at+1] = hexDigits[id[i]>>4], hexDigits[id[i]&15]
	}
	b[8], b[13], b[18], b[23] = '-', '-', '-', '-'
	return b
}
