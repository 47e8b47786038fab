package debs

import (
	"os"
	"testing"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/testkit/suite"
)

// The host's sources are empty here, as Ubuntu's are of Debian's kernel.
func TestOtherDistributionsDownloadFromDebian(t *testing.T) {
	suite.Full(t)
	config := t.TempDir() + "/apt.conf"
	if err := os.WriteFile(config, []byte(`Dir::Etc::SourceList "/dev/null"; Dir::Etc::SourceParts "/dev/null";`), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Setenv("APT_CONFIG", config)
	for _, host := range []distro.Family{distro.Debian, distro.Ubuntu} {
		err := with(t.Context(), host, "amd64", t.TempDir(), func(a *Apt) error {
			for _, name := range []string{"linux-image-amd64", "firmware-bnx2"} {
				if has := a.Has(t.Context(), name); has != (host == distro.Ubuntu) {
					t.Errorf("family %d has %s: %t", host, name, has)
				}
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}
