package slotset

import (
	"maps"
	"math/rand/v2"
	"testing"
)

// Counts behaves like a map whose values never fall below 0.
func TestSlotCounts(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var c Counts
		want, slots := map[int32]int32{}, int32(1+rng.IntN(60))
		if seed%2 == 0 {
			slots *= 50 // large enough to use the bitmap
		}
		for range 4000 {
			slot, by := rng.Int32N(slots), rng.Int32N(5)-2
			if rng.IntN(20) == 0 {
				c.Drop(slot)
				delete(want, slot)
				continue
			}
			if was := c.Add(slot, by); was != want[slot] {
				t.Fatalf("seed %d: slot %d had %d, want %d", seed, slot, was, want[slot])
			}
			if want[slot] += by; want[slot] <= 0 {
				delete(want, slot)
			}
			if slot = rng.Int32N(slots); c.At(slot) != want[slot] {
				t.Fatalf("seed %d: slot %d has %d, want %d", seed, slot, c.At(slot), want[slot])
			}
			if n := rng.Int32N(3); c.Is(slot, n) != (want[slot] == n) {
				t.Fatalf("seed %d: slot %d has %d, and is(%d) %t", seed, slot, want[slot], n, c.Is(slot, n))
			}
		}
		if got := maps.Collect(c.All()); c.Len() != len(want) || !maps.Equal(got, want) {
			t.Fatalf("seed %d: %v, want %v", seed, got, want)
		}
	}
}
