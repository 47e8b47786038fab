package ui

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/bytesize"
)

// ShortID returns the first 8 characters of id. Every command accepts unique prefixes.
func ShortID(id string) string {
	if len(id) > 8 {
		return id[:8]
	}
	return id
}

// Ago formats t relative to now in one unit, such as "3m ago".
func Ago(t *timestamppb.Timestamp) string { return ago(t, time.Now()) }

func ago(t *timestamppb.Timestamp, now time.Time) string {
	if t == nil || t.AsTime().Unix() <= 0 {
		return "-"
	}
	d := now.Sub(t.AsTime())
	switch {
	case d < -time.Second:
		return "in " + Age(-d)
	case d < time.Second:
		return "just now"
	}
	return Age(d) + " ago"
}

// Age formats d in its largest unit, rounded down.
func Age(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// Seconds formats d as seconds with one decimal.
func Seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// Count returns n with a pluralized noun: "1 node", "3 nodes".
func Count[N ~int | ~uint32 | ~uint64 | ~int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	switch {
	case strings.HasSuffix(noun, "y") && !strings.HasSuffix(noun, "ey"):
		noun = noun[:len(noun)-1] + "ie"
	case strings.HasSuffix(noun, "s"), strings.HasSuffix(noun, "ch"):
		noun += "e"
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// YesNo formats a boolean.
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// MiB formats a size given in MiB.
func MiB(n uint64) string { return bytesize.Format(n << 20) }

// Millicores formats a CPU quantity: "2 cores" or "500m CPU".
func Millicores(n uint32) string {
	if n%1000 == 0 {
		return Count(n/1000, "core")
	}
	return fmt.Sprintf("%dm CPU", n)
}

// OneLine replaces control characters with spaces, so that untrusted text is safe to print.
func OneLine(text string) string {
	clean := func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}
	if strings.IndexFunc(text, unicode.IsControl) < 0 {
		return text
	}
	return strings.Map(clean, text)
}

// Wrap breaks text into lines of at most width characters and indents all but the first. Longer
// words are not split. A width of 0 disables wrapping.
func Wrap(text string, width int, indent string) string {
	if width <= 0 {
		return text
	}
	var b strings.Builder
	column := 0
	for i, field := range strings.Fields(text) {
		n := len([]rune(field))
		switch {
		case i == 0:
		case column+1+n > width:
			b.WriteString("\n" + indent)
			column = len(indent)
		default:
			b.WriteByte(' ')
			column++
		}
		b.WriteString(field)
		column += n
	}
	return b.String()
}

// Milli formats a quantity given in thousandths as a decimal: 1500 is "1.5".
func Milli(n uint64) string { return strconv.FormatFloat(float64(n)/1000, 'f', -1, 64) }

// PathCause strips the operation and path from err, for messages that already name the file.
func PathCause(err error) error {
	var p *os.PathError
	if errors.As(err, &p) {
		return p.Err
	}
	return err
}
