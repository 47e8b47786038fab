package declare

import (
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/fleet/node"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/metal"
	"github.com/berthd/berth/command/network"
	"github.com/berthd/berth/command/packs"
	"github.com/berthd/berth/command/security"
	"github.com/berthd/berth/command/security/access"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/storage/replication"
	"github.com/berthd/berth/command/traffic"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/command/workload/job"
	"github.com/berthd/berth/command/workload/queue"
	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// listing is the objects that `berth get` has found in a namespace, which may be "*".
type listing struct {
	*cli.App
	namespace string
	objects   []*apply.Object
}

// nounLists maps each kind that has a list command to that command's table, so that `berth get` shows the same columns.
var nounLists = map[string]func(context.Context, listing) error{
	"namespace":   fromStored(security.NamespaceTable.Print),
	"policy":      fromStored(access.PolicyTable.Print),
	"machine":     fromStored(metal.MachineTable.Print),
	"maintenance": fromStored(node.MaintenanceTable.Print),
	"reservation": fromStored(queue.ReservationTable.Print),
	"var":         fromStored(security.VariableTable.Print),
	"volume":      fromStored(storage.PrintVolumes),
	"replication": fromStored(replication.Print),
	"ssh_key":     fromStored(vm.PrintKeys),
	"vm_size":     fromStored(vm.PrintSizes),
	"network": func(ctx context.Context, l listing) error {
		return network.PrintNetworks(ctx, l.App, l.Client, l.namespace, stored[*berthv1.Resource](l))
	},
	"job": fromSummaries(job.PrintJobs, func(ctx context.Context, l listing) ([]*berthv1.JobSummary, error) {
		q := &berthv1.ListJobsRequest{Namespace: l.namespace, Prefix: l.prefix(), Owned: true}
		return client.All(ctx, l.Client.Jobs.ListJobs, q, (*berthv1.ListJobsResponse).GetJobs)
	}),
	"vm": fromSummaries(vm.PrintVMs, func(ctx context.Context, l listing) ([]*berthv1.VMInfo, error) {
		q := &berthv1.ListVMsRequest{Namespace: l.namespace, Prefix: l.prefix()}
		return client.All(ctx, l.Client.VMs.ListVMs, q, (*berthv1.ListVMsResponse).GetVms)
	}),
	"installation": fromSummaries(packs.InstallationTable.Print, func(ctx context.Context, l listing) ([]*berthv1.PackSummary, error) {
		r, err := l.Client.Packs.ListPacks(ctx, &berthv1.ListPacksRequest{Namespace: l.namespace, All: true})
		return r.GetPacks(), err
	}),
}

// prefix returns a prefix of the objects' names, which saves listing a whole namespace for one object.
func (l listing) prefix() string {
	if len(l.objects) == 1 {
		return l.objects[0].Name
	}
	return ""
}

func stored[M any](l listing) (messages []M) {
	for _, o := range l.objects {
		messages = append(messages, o.Stored.(M))
	}
	return messages
}

// fromStored adapts a table whose items are the messages that the objects already have.
func fromStored[M any](printTable func(*cli.App, []M)) func(context.Context, listing) error {
	return func(_ context.Context, l listing) error {
		printTable(l.App, stored[M](l))
		return nil
	}
}

type summary interface {
	GetNamespace() string
	GetName() string
}

// fromSummaries adapts a table whose items come from a call of their own. That call may also return items that
// `berth get` does not select, such as the VMs of jobs.
func fromSummaries[M summary](printTable func(*cli.App, []M), list func(context.Context, listing) ([]M, error)) func(context.Context, listing) error {
	return func(ctx context.Context, l listing) error {
		items, err := list(ctx, l)
		if err != nil {
			return err
		}
		selected := map[[2]string]bool{}
		for _, o := range l.objects {
			selected[[2]string{o.Namespace, o.Name}] = true
		}
		printTable(l.App, slices.DeleteFunc(items, func(m M) bool { return !selected[[2]string{m.GetNamespace(), m.GetName()}] }))
		return nil
	}
}

// show prints the objects as text. args are those of `berth get`.
func (l listing) show(ctx context.Context, cluster *apply.Cluster, args []string) error {
	if len(l.objects) == 0 {
		l.Note("No objects found.")
		return nil
	}
	if args[0] == "all" {
		objectTable(nil).Print(l.App, l.objects)
		return nil
	}
	kind, err := cluster.Kind(args[0])
	switch {
	case err != nil:
		return err
	case len(args) == 2 && kind.Name == traffickind.LoadBalancer.Name:
		return traffic.ShowLoadBalancer(ctx, l.App, l.Client, l.objects[0].Stored.(*berthv1.Resource), l.objects[0].Status)
	case nounLists[kind.Name] != nil:
		return nounLists[kind.Name](ctx, l)
	}
	objectTable(kind).Print(l.App, l.objects)
	return nil
}

// objectTable returns a table with the columns that a kind declares, or for objects of several kinds if kind is nil.
func objectTable(kind *apply.Kind) cli.Table[*apply.Object] {
	var titles []string
	if kind != nil {
		titles = kind.Columns
	}
	columns := []ui.Column{{Title: "KIND", Drop: 1, Omit: kind != nil}, {Title: "NAME", Shrink: 12}, cli.NamespaceColumn, {Title: "STATUS"}}
	for i, title := range titles {
		columns = append(columns, ui.Column{Title: strings.ToUpper(title), Drop: 2 + i})
	}
	return cli.Table[*apply.Object]{
		Columns: append(columns, ui.Column{Title: "REASON", Drop: 1, Shrink: 12}),
		Row: func(o *apply.Object) []any {
			row := []any{o.Kind, o.Name, o.Namespace, ui.Status(o.Status)}
			values := make([]string, len(titles))
			copy(values, o.Columns) // the server may know other columns
			for _, value := range values {
				row = append(row, value)
			}
			return append(row, o.Reason)
		},
	}
}
