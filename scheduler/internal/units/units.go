// Package units formats amounts of resources for messages.
package units

import (
	"fmt"
	"strconv"

	"github.com/berthd/berth/internal/lib/bytesize"
)

// Count formats a number with a noun: "1 core", "2 cores".
func Count(n uint64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return strconv.FormatUint(n, 10) + " " + noun + "s"
}

// CPU formats millicores: "500m", "2 cores", "1.5 cores".
func CPU(milli uint64) string {
	switch {
	case milli < 1000:
		return fmt.Sprintf("%dm", milli)
	case milli == 1000:
		return "1 core"
	case milli%1000 == 0:
		return fmt.Sprintf("%d cores", milli/1000)
	}
	return strconv.FormatFloat(float64(milli)/1000, 'f', -1, 64) + " cores"
}

// PageSize formats a page size in KiB: "2 MiB", "1 GiB".
func PageSize(kib uint64) string {
	if kib%1024 == 0 && kib > 0 {
		return bytesize.FormatExact(kib / 1024)
	}
	return fmt.Sprintf("%d KiB", kib)
}
