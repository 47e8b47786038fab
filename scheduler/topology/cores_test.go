package topology

import (
	"testing"

	"pgregory.net/rapid"
)

// withoutThreadOffsets returns the hardware with the word-wise optimisation disabled.
func withoutThreadOffsets(m *Machine) *Machine {
	for i := range m.layout.cells {
		m.layout.cells[i].threadOffsets = nil
	}
	return m
}

// regularMachine generates cells with the usual thread numbering, and some reserved threads.
func regularMachine(t *rapid.T) *Machine {
	cells, cores, threads := rapid.IntRange(1, 3).Draw(t, "cells"), rapid.IntRange(1, 130).Draw(t, "cores"), rapid.IntRange(1, 3).Draw(t, "threads")
	m := Machine{}
	for i := range cells {
		c := Cell{ID: uint32(i), MemoryMiB: 1000}
		for k := range cores {
			core := Core{}
			for thread := range threads {
				core.Threads.Add((thread*cells+i)*cores + k)
			}
			c.Cores = append(c.Cores, core)
		}
		for range rapid.IntRange(0, 3).Draw(t, "reserved") {
			c.ReservedCPUs.Add(i*cores + rapid.IntRange(0, cores-1).Draw(t, "cpu"))
		}
		m.Cells = append(m.Cells, c)
	}
	out, err := NewMachine(m)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Picking, taking and releasing cores by words gives the same results as one by one.
func TestWordwiseCoresMatchThreadwise(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := regularMachine(t)
		if m.layout.cells[0].threadOffsets == nil {
			t.Fatal("the usual numbering was not detected")
		}
		plain := *m
		plain.layout.cells = append([]cellLayout(nil), m.layout.cells...)
		a, b := NewUsage(m), NewUsage(withoutThreadOffsets(&plain))
		var held []Grant
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			if len(held) > 0 && rapid.Bool().Draw(t, "give") {
				g := held[0]
				held = held[1:]
				a.Remove(&g)
				b.Remove(&g)
			} else {
				cell, n, most := rapid.IntRange(0, len(m.Cells)-1).Draw(t, "cell"), rapid.IntRange(0, 140).Draw(t, "n"), rapid.IntRange(1, 3).Draw(t, "most")
				var set, other [2]CPUSet // into and skip
				skip := rapid.IntRange(0, 400).Draw(t, "skip")
				set[1].Add(skip)
				other[1].Add(skip)
				cores, threads := a.PickCores(cell, n, most, &set[0], &set[1])
				otherCores, otherThreads := b.PickCores(cell, n, most, &other[0], &other[1])
				if cores != otherCores || threads != otherThreads || !set[0].Equal(other[0]) || !set[1].Equal(other[1]) {
					t.Fatalf("%d cores with %d threads, %v; one by one %d with %d, %v", cores, threads, set, otherCores, otherThreads, other)
				}
				if free := a.FreeThreads(cell); rapid.Bool().Draw(t, "a thread, too") && free.First() >= 0 {
					set[0].Add(free.First())
				}
				g := Grant{Cells: []CellGrant{{Cell: uint32(cell), CPUs: set[0]}}}
				if a.Add(&g) != nil || b.Add(&g) != nil {
					t.Fatal("the picked CPUs cannot be granted")
				}
				held = append(held, g)
			}
			requireSame(t, a, b)
			requireCounted(t, a)
		}
	})
}
