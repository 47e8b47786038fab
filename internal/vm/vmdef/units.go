package vmdef

import (
	"math"
	"strconv"
	"strings"
)

// scale returns the bytes in a unit such as "MiB", "MegaBytes" or "byte * 2^20", or 0. thousand is the factor
// of "kB", which is 1024 in OVF.
func scale(unit string, thousand float64) float64 {
	unit = strings.ToLower(strings.Join(strings.Fields(unit), ""))
	if first, factor, ok := strings.Cut(unit, "*"); ok {
		base, exponent, _ := strings.Cut(factor, "^")
		b, baseErr := strconv.ParseUint(base, 10, 63)
		e, err := strconv.ParseUint(exponent, 10, 8)
		if exponent == "" {
			e, err = 1, nil
		}
		if baseErr != nil || err != nil {
			return 0
		}
		return scale(first, thousand) * math.Pow(float64(b), float64(e))
	}
	unit = strings.TrimSuffix(unit, "s")
	if unit == "b" || unit == "byte" {
		return 1
	}
	for i, prefix := range []string{"kilo", "mega", "giga", "tera"} {
		switch unit {
		case prefix[:1], prefix[:1] + "ib", prefix[:2] + "bibyte":
			return math.Pow(1024, float64(i+1))
		case prefix[:1] + "b", prefix + "byte":
			return math.Pow(thousand, float64(i+1))
		}
	}
	return 0
}

// bytes parses a size, and records an obstacle if that fails. It returns 0 for an empty quantity.
func (vm *VM) bytes(what, quantity, unit string, thousand float64) int64 {
	if quantity == "" {
		return 0
	}
	n, err := strconv.ParseFloat(quantity, 64)
	factor := scale(unit, thousand)
	if n *= factor; err != nil || factor == 0 || !(n >= 0 && n < 1<<60) {
		vm.Refusef("invalid %s %.40q in the unit %.40q", what, quantity, unit)
		return 0
	}
	return int64(math.Ceil(n))
}
