package bytesize

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]uint64{"0B": 0, "1B": 1, "512MiB": 512, "1.5GiB": 1536, ".5Gi": 512, "2 TiB": 2 << 20, "1GB": 954, "1G": 954, "8PiB": 8 << 30} {
		if got, err := Parse(text, MiB); got != want || err != nil {
			t.Errorf("%s: got %d and %v, want %d", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"512": "with a unit", "-1GiB": "with a unit", "1,5GiB": "with a unit", "512m": `did you mean "512MiB"`, "2 gigs": "use B, KiB",
		"999999999999999999PiB": "out of range",
	} {
		if got, err := Parse(text, MiB); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %d and %v, want %q", text, got, err, want)
		}
	}
}

func TestFormatAndRound(t *testing.T) {
	for bytes, want := range map[int64]struct {
		text, exact string
	}{0: {"0 B", "0 MiB"}, 1536: {"1.5 KiB", "1 MiB"}, MiB: {"1 MiB", "1 MiB"}, 200*MiB + 1: {"200 MiB", "201 MiB"}, 1500 * MiB: {"1.5 GiB", "1500 MiB"}, 1 << 40: {"1 TiB", "1024 GiB"}} {
		if text, exact := Format(bytes), FormatExact(CeilMiB(bytes)); text != want.text || exact != want.exact {
			t.Errorf("%d: got %s and %s, want %v", bytes, text, exact, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("1.5GiB")
	f.Fuzz(func(t *testing.T, text string) {
		kib, err := Parse(text, KiB)
		if mib, _ := Parse(text, MiB); err == nil && mib != (kib+1023)/1024 {
			t.Errorf("%q is %d KiB, but %d MiB", text, kib, mib)
		}
	})
}
