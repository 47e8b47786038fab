package topology

import (
	"iter"
	"math/bits"
)

// MaxCPU is the highest CPU number in a CPUSet, which is the kernel's limit.
const MaxCPU = 8191

// CPUSet is a bitmap of CPU numbers from 0 to MaxCPU. The zero value is empty. Union, Minus and
// Intersect return a new set. Add, Remove, AddAll and RemoveAll modify the set. Copies share
// memory, so Clone a set before modifying it.
type CPUSet struct{ words []uint64 }

// NewCPUSet returns the set of the given CPUs. It ignores numbers that are out of range.
func NewCPUSet(cpus ...int) CPUSet {
	var s CPUSet
	for _, c := range cpus {
		s.Add(c)
	}
	return s
}

// Contains reports whether cpu is in the set.
func (s CPUSet) Contains(cpu int) bool {
	return cpu >= 0 && cpu>>6 < len(s.words) && s.words[cpu>>6]&(1<<(cpu&63)) != 0
}

// Count returns the number of CPUs in the set.
func (s CPUSet) Count() int {
	n := 0
	for _, w := range s.words {
		n += bits.OnesCount64(w)
	}
	return n
}

// Empty reports whether the set has no CPU.
func (s CPUSet) Empty() bool {
	for _, w := range s.words {
		if w != 0 {
			return false
		}
	}
	return true
}

// First returns the lowest CPU in the set, or -1 if it is empty.
func (s CPUSet) First() int {
	for i, w := range s.words {
		if w != 0 {
			return i<<6 + bits.TrailingZeros64(w)
		}
	}
	return -1
}

// All yields the CPUs in ascending order.
func (s CPUSet) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, w := range s.words {
			for ; w != 0; w &= w - 1 {
				if !yield(i<<6 + bits.TrailingZeros64(w)) {
					return
				}
			}
		}
	}
}

// Clone returns a copy that shares no memory with s.
func (s CPUSet) Clone() CPUSet {
	if len(s.words) == 0 {
		return CPUSet{}
	}
	return CPUSet{append([]uint64(nil), s.words...)}
}

// Equal reports whether both sets have the same CPUs.
func (s CPUSet) Equal(o CPUSet) bool { return s.ContainsAll(o) && o.ContainsAll(s) }

// ContainsAll reports whether every CPU of o is in s.
func (s CPUSet) ContainsAll(o CPUSet) bool {
	for i, w := range o.words {
		if w&^s.word(i) != 0 {
			return false
		}
	}
	return true
}

// Overlaps reports whether the sets have a CPU in common.
func (s CPUSet) Overlaps(o CPUSet) bool {
	for i, w := range o.words {
		if w&s.word(i) != 0 {
			return true
		}
	}
	return false
}

// CountCommon returns the number of CPUs that are in both sets.
func (s CPUSet) CountCommon(o CPUSet) int {
	n := 0
	for i, w := range o.words {
		n += bits.OnesCount64(w & s.word(i))
	}
	return n
}

// Union returns the CPUs that are in either set.
func (s CPUSet) Union(o CPUSet) CPUSet {
	u := s.Clone()
	u.AddAll(o)
	return u
}

// Minus returns the CPUs of s that are not in o.
func (s CPUSet) Minus(o CPUSet) CPUSet {
	u := s.Clone()
	u.RemoveAll(o)
	return u
}

// Intersect returns the CPUs that are in both sets.
func (s CPUSet) Intersect(o CPUSet) CPUSet {
	u := s.Clone()
	for i := range u.words {
		u.words[i] &= o.word(i)
	}
	return u
}

// Add adds cpu to the set. It reports false if cpu is out of range.
func (s *CPUSet) Add(cpu int) bool {
	if cpu < 0 || cpu > MaxCPU {
		return false
	}
	s.grow(cpu>>6 + 1)
	s.words[cpu>>6] |= 1 << (cpu & 63)
	return true
}

// Remove removes cpu from the set.
func (s *CPUSet) Remove(cpu int) {
	if s.Contains(cpu) {
		s.words[cpu>>6] &^= 1 << (cpu & 63)
	}
}

// AddAll adds the CPUs of o to the set.
func (s *CPUSet) AddAll(o CPUSet) {
	s.grow(len(o.words))
	for i, w := range o.words {
		s.words[i] |= w
	}
}

// RemoveAll removes the CPUs of o from the set.
func (s *CPUSet) RemoveAll(o CPUSet) {
	for i := range min(len(s.words), len(o.words)) {
		s.words[i] &^= o.words[i]
	}
}

// Clear empties the set in constant time, and keeps its memory.
func (s *CPUSet) Clear() { s.words = s.words[:0] }

// addWord adds the CPUs in a 64-bit mask that starts at CPU i.
func (s *CPUSet) addWord(i int, mask uint64) {
	w, shift := i>>6, i&63
	s.grow(w + 1)
	s.words[w] |= mask << shift
	if carry := mask >> (64 - shift); carry != 0 {
		s.grow(w + 2)
		s.words[w+1] |= carry
	}
}

func (s CPUSet) word(i int) uint64 {
	if i < len(s.words) {
		return s.words[i]
	}
	return 0
}

func (s *CPUSet) grow(words int) {
	for len(s.words) < words {
		s.words = append(s.words, 0)
	}
}
