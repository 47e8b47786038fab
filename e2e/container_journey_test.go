package e2e

import (
	"os/exec"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestContainerJourney has a project's tenant run isolated containers on one host.
func TestContainerJourney(t *testing.T) {
	suite.Full(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	for _, program := range append([]string{"bindfs", "catatonit", "restic"}, labPrograms...) {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs " + program)
		}
	}
	t.Setenv("CLOUDLAB_HOSTS", "1")
	runInLab(t, "testdata/container/journey.sh")
}
