package storage

import (
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli/clitest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The adoption of a volume's data needs its ID.
func TestVolumeStatusShowsTheIDOfMissingData(t *testing.T) {
	for _, missing := range []bool{false, true} {
		a, out, _ := clitest.App()
		printPoolVolume(a.Fields(8), &berthv1.Volume{State: &berthv1.VolumeState{Id: "v1", Missing: missing}})
		if strings.Contains(out.String(), "Data ID  v1\n") != missing {
			t.Errorf("missing=%t: got\n%s", missing, out)
		}
	}
}
