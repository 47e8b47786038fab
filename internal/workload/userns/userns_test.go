package userns

import (
	"math"
	"strconv"
	"testing"

	"github.com/berthd/berth/drivers"
)

func TestRangesAreExclusiveUntilReleased(t *testing.T) {
	dir, owners := t.TempDir(), map[uint32]string{}
	for i := range ranges {
		alloc := strconv.Itoa(i)
		id, err := claim(dir, alloc)
		if err != nil || owners[id] != "" || id < firstHostID || id%drivers.UserNamespaceSize != 0 || id > math.MaxInt32-drivers.UserNamespaceSize {
			t.Fatalf("claim(%s) = %d, %v; the previous owner is %q", alloc, id, err, owners[id])
		}
		owners[id] = alloc
	}
	if id, err := claim(dir, "extra"); err == nil {
		t.Fatalf("got range %d although all are in use", id)
	}
	if err := release(dir, "7"); err != nil {
		t.Fatal(err)
	}
	if id, err := claim(dir, "extra"); err != nil || owners[id] != "7" {
		t.Errorf("got the range of %q, %v; want the released one", owners[id], err)
	}
}
