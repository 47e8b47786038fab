package translate

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf16"

	"github.com/berthd/berth/internal/lib/invisible"
)

var bom = []byte("\ufeff")

// Normalize returns text as UTF-8 with LF line ends and no byte order mark.
func Normalize(text []byte) []byte {
	if invisible.IsUTF16(text) {
		var order binary.ByteOrder = binary.LittleEndian
		if text[0] == 0xfe || text[0] == 0 {
			order = binary.BigEndian
		}
		units := make([]uint16, len(text)/2)
		for i := range units {
			units[i] = order.Uint16(text[2*i:])
		}
		text = []byte(string(utf16.Decode(units)))
	}
	if text = bytes.TrimPrefix(text, bom); invisible.EndsLinesWithCR(text) {
		return bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
}

// WithInvisibleCause adds the first invisible character before a line's value to a syntax error.
func WithInvisibleCause(err error, src []byte) error {
	for i, line := range strings.Split(string(src), "\n") {
		if name, column := invisible.Find(beforeValue.FindString(line)); column > 0 {
			return fmt.Errorf("%w; line %d has %s in column %d", err, i+1, name, column)
		}
	}
	return err
}

// beforeValue matches a line's indentation and key, and the character that follows them.
var beforeValue = regexp.MustCompile(`^[^#:=]*[:=]?[^#]?`)
