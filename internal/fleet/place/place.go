// Package place checks, orders and formats the places of nodes in the network.
package place

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MaxName is the longest name of a domain, in bytes.
const MaxName = 128

// CheckName returns an error unless name can name a domain, such as a switch.
func CheckName(name string) error {
	switch {
	case len(name) > MaxName:
		return fmt.Errorf("the name %.40q... is longer than %d bytes", name, MaxName)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }):
		return fmt.Errorf("the name %q contains a space or an unprintable character", name)
	}
	return nil
}

// Format lists the known levels of a place, such as "zone a, switch leaf1". It returns "" if none is known.
func Format(p *berthv1.NodePlace) string {
	var parts []string
	for _, level := range slices.Backward(berthv1.TopologyLevels[:]) {
		if name := p.At(level); name != "" {
			parts = append(parts, level+" "+name)
		}
	}
	return strings.Join(parts, ", ")
}

// Compare orders places by their domains, from the zone down.
func Compare(a, b *berthv1.NodePlace) int {
	for _, level := range slices.Backward(berthv1.TopologyLevels[:]) {
		if c := CompareNames(a.At(level), b.At(level)); c != 0 {
			return c
		}
	}
	return 0
}

// CompareNames orders names by their text and then by their final number, so that "leaf2" precedes "leaf10".
// The empty name is last.
func CompareNames(a, b string) int {
	if a == "" || b == "" {
		return cmp.Compare(len(b), len(a))
	}
	const digits = "0123456789"
	return cmp.Or(cmp.Compare(strings.TrimRight(a, digits), strings.TrimRight(b, digits)), cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}
