package declare

import (
	"strings"
	"testing"

	"github.com/berthd/berth/command/fleet/node"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/metal"
	"github.com/berthd/berth/command/network"
	"github.com/berthd/berth/command/packs"
	"github.com/berthd/berth/command/security"
	"github.com/berthd/berth/command/security/access"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/traffic/peer"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/command/workload/job"
	"github.com/berthd/berth/command/workload/queue"
	"github.com/berthd/berth/command/workload/timeshare"
)

func TestNounsNameCommands(t *testing.T) {
	a := &cli.App{}
	root := a.Group("berth", "", "", packs.Commands(a), job.Commands(a), job.SidecarCommands(a), metal.Commands(a), node.Commands(a),
		security.NamespaceCommands(a), security.VarCommands(a), network.Commands(a), peer.Commands(a), access.PolicyCommands(a),
		queue.ReservationCommands(a), vm.Commands(a), storage.VolumeCommands(a), timeshare.Commands(a))
	for kind, n := range nouns {
		for _, line := range []string{n.status, n.delete} {
			if line == "" {
				continue
			}
			cmd, flags, err := root.Find(strings.Fields(line))
			if err != nil || cmd.HasSubCommands() || cmd.ParseFlags(flags) != nil || cmd.Flags().NArg() > 0 || cmd.ValidateArgs([]string{"name"}) != nil {
				t.Errorf("%s: %q is not a command that takes a name (%v)", kind, line, err)
			} else if line == n.delete && n.confirms && cmd.Flags().Lookup("yes") == nil {
				t.Errorf("%s: %q does not ask for confirmation", kind, line)
			}
		}
	}
}
