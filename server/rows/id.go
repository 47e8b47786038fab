package rows

// ID is an allocation's id: the 16 bytes of a UUID, which people see in its
// canonical form (36 characters, lower case).
type ID [16]byte

// ParseID reads the canonical form; false: it is another.
func ParseID[T string | []byte](s T) (id ID, ok bool) {
	if len(s) != 36 || s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-' {
		return id, false
	}
	for i, at := range digitsAt {
		hi, lo := HexValue(s[at]), HexValue(s[at+1])
		if hi|lo == notHex {
			return ID{}, false
		}
		id[i] = hi<<4 | lo
	}
	return id, true
}

// digitsAt is where the two digits of each byte are in the canonical form.
var digitsAt = [16]uint8{0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34}

const hexDigits = "0123456789abcdef"

const notHex = 0xff

// HexValue is the value of a lower case digit; 255: it is none.
func HexValue(c byte) byte { return fromHex[c] }

// fromHex has the values of the lower case digits.
var fromHex = func() (t [256]byte) {
	for i := range t {
		t[i] = notHex
	}
	for i, c := range hexDigits {
		t[c] = byte(i)
	}
	return t
}()

// String is the canonical form.
func (id ID) String() string {
	b := id.Text()
	return string(b[:])
}

// Text is the canonical form.
func (id ID) Text() (b [36]byte) {
	for i, at := range digitsAt {
		b[at], b[at+1] = hexDigits[id[i]>>4], hexDigits[id[i]&15]
	}
	b[8], b[13], b[18], b[23] = '-', '-', '-', '-'
	return b
}
