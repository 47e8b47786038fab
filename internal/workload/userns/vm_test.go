package userns

import "testing"

func TestClaimVMID(t *testing.T) {
	dir := t.TempDir()
	claim := func(owner string) uint32 {
		id, err := claimVMID(dir, owner)
		if err != nil || id < FirstVMID || id >= 1<<31 {
			t.Fatalf("claimVMID = %d, %v", id, err)
		}
		return id
	}
	first := claim("plumless")
	if claim("buckeroo") == first { // the two names have the same CRC-32
		t.Error("two VMs have the same ID")
	}
	if err := release(dir, "plumless"); err != nil || claim("plumless") != first {
		t.Errorf("the ID was not released: %v", err)
	}
}
