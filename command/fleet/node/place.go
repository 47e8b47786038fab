package node

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/place"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/internal/workload/slurm/topologyconf"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) nodePlace() *cobra.Command {
	return a.Group("place", "Set the places of nodes in the network",
		"A place has four levels: NVLink domain, leaf switch, spine and zone. A level that you set overrides the node's label of that name, "+
			"and what its agent discovers. Running allocations do not move. To see the result, run `berth node topology`.",
		a.placeImport(), a.placeSet(), a.placeClear())
}

func (a *app) placeSet() *cobra.Command {
	var given berthv1.NodePlace
	var cmd *cobra.Command
	cmd = cli.Query(a.App, "set NODE...", "Set levels of the nodes' places", "Levels without a flag stay as they are. An empty name clears a level.",
		func(ctx context.Context, c *client.Client, args []string) (*berthv1.SetNodePlacesResponse, error) {
			flags := cmd.Flags()
			if !slices.ContainsFunc(berthv1.TopologyLevels[:], flags.Changed) {
				return nil, cli.UsageError(cmd, "specify -nvlink, -switch, -spine or -zone")
			}
			return changePlaces(ctx, c, args, func(current *berthv1.NodePlace) *berthv1.NodePlace {
				at := func(level string) string {
					if flags.Changed(level) {
						return given.At(level)
					}
					return current.At(level)
				}
				return &berthv1.NodePlace{Nvlink: at(berthv1.LevelNVLink), Switch: at(berthv1.LevelSwitch), Spine: at(berthv1.LevelSpine), Zone: at(berthv1.LevelZone)}
			})
		}, a.printChangedPlaces)
	cmd.Flags().StringVar(&given.Nvlink, berthv1.LevelNVLink, "", "`name` of the NVLink domain")
	cmd.Flags().StringVar(&given.Switch, berthv1.LevelSwitch, "", "`name` of the leaf switch")
	cmd.Flags().StringVar(&given.Spine, berthv1.LevelSpine, "", "`name` of the spine")
	cmd.Flags().StringVar(&given.Zone, berthv1.LevelZone, "", "`name` of the zone")
	cmd.Example = "  berth node place set -switch leaf3 -spine pod1 gpu9 gpu10"
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}

func (a *app) placeClear() *cobra.Command {
	cmd := cli.Query(a.App, "clear NODE...", "Remove the places that were set or imported", "The nodes' labels, and what their agents discover, apply again.",
		func(ctx context.Context, c *client.Client, args []string) (*berthv1.SetNodePlacesResponse, error) {
			return changePlaces(ctx, c, args, func(*berthv1.NodePlace) *berthv1.NodePlace { return &berthv1.NodePlace{} })
		}, a.printChangedPlaces)
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}

// changePlaces replaces the operator's place of each node by the result of change.
func changePlaces(ctx context.Context, c *client.Client, nodes []string, change func(*berthv1.NodePlace) *berthv1.NodePlace) (*berthv1.SetNodePlacesResponse, error) {
	places := map[string]*berthv1.NodePlace{}
	for _, ref := range nodes {
		n, err := c.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: ref})
		if err != nil {
			return nil, err
		}
		places[n.GetId()] = change(n.GetOperatorPlace())
	}
	return c.Nodes.SetNodePlaces(ctx, &berthv1.SetNodePlacesRequest{Places: places})
}

func (a *app) printChangedPlaces(r *berthv1.SetNodePlacesResponse) {
	a.Printf("Changed the place of %s.\n", ui.Count(r.GetChanged(), "node"))
}

func (a *app) placeImport() *cobra.Command {
	cmd := cli.Query(a.App, "import FILE", "Set places from Slurm's topology.conf",
		"Each leaf becomes a switch, its parents a spine, and each block an NVLink domain. Switches above the spines are dropped. "+
			"Zones, and nodes that the file does not name, stay as they are. A file with a mistake changes nothing. "+
			"FILE can have up to 1 MiB; - reads standard input.",
		func(ctx context.Context, c *client.Client, args []string) (*berthv1.SetNodePlacesResponse, error) {
			return a.importPlaces(ctx, c, args[0])
		}, a.printChangedPlaces)
	cmd.Example = "  berth node place import /etc/slurm/topology.conf"
	cmd.ValidArgsFunction = cli.CompleteAnyFile
	return cmd
}

func (a *app) importPlaces(ctx context.Context, c *client.Client, path string) (*berthv1.SetNodePlacesResponse, error) {
	text, err := a.ReadInput(path, smallfile.MaxText)
	if err == nil {
		text, err = textenc.Decode(text)
	}
	if err != nil {
		return nil, problem.New(problem.Invalid, "", "cannot read %s: %w", path, ui.PathCause(err))
	}
	nodes, err := client.All(ctx, c.Nodes.ListNodes, &berthv1.ListNodesRequest{}, (*berthv1.ListNodesResponse).GetNodes)
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, n := range nodes {
		names[n.GetName()] = true
	}
	file, err := topologyconf.Parse(string(text), func(name string) bool { return names[name] })
	if err != nil {
		return nil, problem.New(problem.Invalid, "", "%s: %w", path, err)
	}
	places := map[string]*berthv1.NodePlace{}
	for _, n := range nodes { // a machine, its agent and its replacement can share a name
		if file.Places[n.GetName()] != nil {
			places[n.GetId()] = file.Apply(n.GetName(), n.GetOperatorPlace())
		}
	}
	response, err := c.Nodes.SetNodePlaces(ctx, &berthv1.SetNodePlacesRequest{Places: places})
	if err != nil {
		return nil, err
	}
	for _, note := range file.Notes {
		a.Note("%s", note)
	}
	if others := len(nodes) - len(places); others > 0 {
		a.Note("The file does not name %d of the cluster's %d nodes. Their places are unchanged.", others, len(nodes))
	}
	return response, nil
}

// printPlace prints a node's place, and the part of it that an operator has set.
func (a *app) printPlace(n *berthv1.Node) {
	text := place.Format(n.Place())
	if text == "" {
		return
	}
	if set := place.Format(n.GetOperatorPlace()); set == text {
		text += "  (set by an operator)"
	} else if set != "" {
		text += "  (an operator has set " + set + ")"
	}
	a.Printf("place %s\n", ui.OneLine(text))
}
