package topology

import (
	"cmp"
	"math/bits"
	"slices"
)

// PortSet is a sparse bitmap of port numbers, so its size depends on the ports in use. The zero
// value is empty. Copies share memory.
type PortSet struct {
	words []portWord // sorted by index; every word has at least one bit set
}

// portWord is the bitmap of the 64 ports that start at 64*index.
type portWord struct {
	bits  uint64
	index uint16
}

// find returns the position of the word with the given index, or where it would be inserted.
func (s *PortSet) find(index uint16) (int, bool) {
	if n := len(s.words); n == 0 || s.words[n-1].index < index {
		return n, false
	}
	return slices.BinarySearchFunc(s.words, index, func(w portWord, index uint16) int { return cmp.Compare(w.index, index) })
}

// Contains reports whether port is in the set.
func (s *PortSet) Contains(port uint16) bool {
	i, found := s.find(port >> 6)
	return found && s.words[i].bits&(1<<(port&63)) != 0
}

// Add adds port to the set.
func (s *PortSet) Add(port uint16) {
	i, found := s.find(port >> 6)
	if !found {
		s.words = slices.Insert(s.words, i, portWord{index: port >> 6})
	}
	s.words[i].bits |= 1 << (port & 63)
}

// Remove removes port from the set.
func (s *PortSet) Remove(port uint16) {
	i, found := s.find(port >> 6)
	if !found {
		return
	}
	if s.words[i].bits &^= 1 << (port & 63); s.words[i].bits == 0 {
		s.words = slices.Delete(s.words, i, i+1)
	}
}

// lastIn returns the highest port of the set from first to last, or 0 if there is none.
func (s *PortSet) lastIn(first, last uint16) uint16 {
	i, found := s.find(last >> 6)
	var port uint16
	if found && s.words[i].bits<<(63-last&63) != 0 {
		port = last - uint16(bits.LeadingZeros64(s.words[i].bits<<(63-last&63)))
	} else if i > 0 {
		port = s.words[i-1].index<<6 + uint16(bits.Len64(s.words[i-1].bits)-1)
	}
	if port < first {
		return 0
	}
	return port
}

// NextFree returns the lowest port from first to last that is in neither set, or 0 if there is
// none. Port 0 is never free.
func (s *PortSet) NextFree(also *PortSet, first, last uint16) uint16 {
	first = max(first, 1)
	i, _ := s.find(first >> 6)
	k, _ := also.find(first >> 6)
	for index := int(first >> 6); index <= int(last>>6); index++ {
		taken := uint64(0)
		if i < len(s.words) && int(s.words[i].index) == index {
			taken = s.words[i].bits
			i++
		}
		if k < len(also.words) && int(also.words[k].index) == index {
			taken |= also.words[k].bits
			k++
		}
		if index == int(first>>6) {
			taken |= 1<<(first&63) - 1
		}
		if taken == ^uint64(0) {
			continue
		}
		if p := index<<6 + bits.TrailingZeros64(^taken); p <= int(last) {
			return uint16(p)
		}
		return 0
	}
	return 0
}
