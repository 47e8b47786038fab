package declare

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/security"
	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// GetCommand returns `berth get`.
func GetCommand(a *cli.App) *cobra.Command {
	var format string
	var all bool
	var cmd *cobra.Command
	cmd = a.Remote("get [KIND] [NAME...]", "List objects, or export them for berth apply",
		"Without arguments, lists the kinds. KIND `all` selects every kind that you may read. An export has the installed packs and the assigned addresses. "+
			"It omits secret values, stopped jobs, the jobs that resources own, and what runs only once, such as batch jobs and maintenances. "+
			"A tenant's export of `all` as HCL or YAML also omits the objects that the tenant may not write.",
		func(ctx context.Context, c *client.Client, args []string) error {
			cluster := apply.New(c)
			switch {
			case !slices.Contains([]string{"", "text", "hcl", "yaml", "json"}, format):
				return cli.UsageError(cmd, "unknown format %q; use hcl, yaml, json or text", format)
			case len(args) == 0:
				listKinds(a, cluster)
				return nil
			case len(args) > 1 && (all || args[0] == "all"):
				return cli.UsageError(cmd, "a name needs one kind and one namespace")
			}
			namespace := c.Namespace()
			if all {
				namespace = "*"
			}
			objects, err := findObjects(ctx, a, cluster, namespace, args)
			if err != nil {
				return err
			}
			if format == "" || format == "text" {
				a.AllNamespaces = all
				return listing{a, namespace, objects}.show(ctx, cluster, args)
			}
			var export *apply.Export
			if args[0] == "all" && format != "json" { // programs read JSON as a list of everything
				export, err = cluster.ExportAll(ctx, objects)
			} else {
				export, err = cluster.Export(ctx, objects, len(args) > 1)
			}
			if err != nil {
				return err
			}
			for _, note := range export.Notes {
				a.Note("%s", note)
			}
			return printDocuments(a, export.Documents, jobspec.Syntax(format))
		})
	cmd.Flags().StringVarP(&format, "output", "o", "", "output `format`: hcl, yaml, json or text (default: text)")
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "list all namespaces that you may read")
	return cmd
}

func listKinds(a *cli.App, cluster *apply.Cluster) {
	cli.Table[*apply.Kind]{
		Columns: []ui.Column{{Title: "KIND"}, {Title: "NAMESPACED"}, {Title: "PRUNED"}},
		Row:     func(k *apply.Kind) []any { return []any{k.Name, ui.YesNo(k.Namespaced), ui.YesNo(!k.Persistent)} },
	}.Print(a, cluster.Kinds)
}

// findObjects returns the objects that KIND [NAME...] selects.
func findObjects(ctx context.Context, a *cli.App, cluster *apply.Cluster, namespace string, args []string) (objects []*apply.Object, _ error) {
	if args[0] == "all" {
		var denied []string
		for _, kind := range cluster.Kinds {
			some, err := kind.List(ctx, namespace)
			switch problem.KindOf(err) {
			case problem.Denied:
				denied = append(denied, kind.Name)
			case problem.Unsupported: // such as policies without access control
			default:
				if objects = append(objects, some...); err != nil {
					return nil, err
				}
			}
		}
		if len(denied) > 0 {
			a.Note("Omitted the kinds that you may not read: %s.", strings.Join(denied, ", "))
		}
		return objects, nil
	}
	kind, err := cluster.Kind(args[0])
	if err != nil {
		return nil, err
	}
	if len(args) == 1 {
		return kind.List(ctx, namespace)
	}
	for _, name := range args[1:] {
		o, err := kind.Get(ctx, kind.ID(namespace, name))
		if err != nil {
			return nil, err
		}
		objects = append(objects, o)
	}
	return objects, nil
}

func printDocuments(a *cli.App, docs []*jobspec.Document, syntax jobspec.Syntax) error {
	text, err := jobspec.MarshalDocuments(docs, syntax)
	if err == nil {
		_, err = a.Out.Write(text)
	}
	return err
}

// DescribeCommand returns `berth describe`.
func DescribeCommand(a *cli.App) *cobra.Command {
	return a.Remote("describe KIND NAME", "Show an object's status, references and spec", "", func(ctx context.Context, c *client.Client, args []string) error {
		cluster := apply.New(c)
		if _, err := cluster.Kind(args[0]); err != nil {
			return err
		}
		objects, err := findObjects(ctx, a, cluster, c.Namespace(), args)
		if err != nil {
			return err
		}
		o := objects[0]
		a.Printf("%s  %s\n", a.Paint(ui.Bold, o.ID.String()), a.Status(o.Status))
		field := a.Fields(11)
		field("Reason", o.Reason)
		if r, ok := o.Stored.(*berthv1.Resource); ok {
			a.Printf("Generation  %d (observed: %d), revision %d\n", r.GetGeneration(), r.GetStatus().GetObservedGeneration(), r.GetSpecRevision())
			field("Created", ui.Ago(r.GetCreateTime())+security.ByAuthor(r.GetCreatedBy()))
			field("Changed by", r.GetModifiedBy().GetName())
			for _, ref := range r.GetReferences() {
				field("Refers to", ref.Key())
			}
			field("Used by", r.GetUsedBy()...)
			field("Finalizers", r.GetFinalizers()...)
			for _, name := range cli.SortedKeys(r.GetStatus().GetDetails().GetFields()) {
				text, _ := r.GetStatus().GetDetails().GetFields()[name].MarshalJSON()
				field(name, string(text))
			}
		}
		a.Printf("\n")
		return printDocuments(a, []*jobspec.Document{o.Document()}, jobspec.HCL)
	})
}

// DeleteCommand returns `berth delete`.
func DeleteCommand(a *cli.App) *cobra.Command {
	var files fileFlags
	var cmd *cobra.Command
	cmd = a.Remote("delete [KIND] [NAME...]", "Delete objects by name, or those that files declare",
		"Deletes the data of volumes and variables. A job is purged, unless it has disks, in which case it is only stopped. An object in use is not deleted.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			if (len(files.paths) > 0) == (len(args) > 0) || len(args) == 1 || len(args) > 0 && args[0] == "all" {
				return cli.UsageError(cmd, "specify either a kind and names, or -f")
			}
			cluster := apply.New(c)
			var objects []*apply.Object
			if len(args) > 0 {
				objects, err = findObjects(ctx, a, cluster, c.Namespace(), args)
			} else {
				objects, err = declaredObjects(ctx, a, cluster, &files)
			}
			if err != nil {
				return err
			}
			return deleteObjects(ctx, a, cluster, objects)
		})
	files.register(cmd)
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	return a.WithYes(cmd)
}

// declaredObjects returns the existing objects that files declare, users first.
func declaredObjects(ctx context.Context, a *cli.App, cluster *apply.Cluster, files *fileFlags) (objects []*apply.Object, _ error) {
	changes, err := readObjects(a, cluster, files)
	for _, c := range slices.Backward(changes) {
		if c.Kind == "scheduler" || c.Kind == "namespace" && c.Name == "default" { // these always exist
			continue
		}
		if o, err := c.Current(ctx); err == nil {
			objects = append(objects, o)
		} else if !problem.Is(err, problem.NotFound) {
			return nil, err
		}
	}
	return objects, err
}

func noteWaiting(a *cli.App) func(*apply.Object) {
	return func(o *apply.Object) {
		if o.Kind == "job" {
			a.Note("Waiting for %s to stop.", o.ID)
		} else {
			a.Note("Waiting for the cleanup of %s.", o.ID)
		}
	}
}

func deleteObjects(ctx context.Context, a *cli.App, cluster *apply.Cluster, objects []*apply.Object) error {
	if len(objects) == 0 {
		a.Note("No objects found.")
		return nil
	}
	var names []string
	for _, o := range objects {
		names = append(names, o.ID.String()+map[string]string{"volume": " with its data", "var": " with its values"}[o.Kind])
	}
	if err := a.Confirm("Delete %s?", strings.Join(names, ", ")); err != nil {
		return err
	}
	deleter := cluster.Deleter()
	deleter.OnWait = noteWaiting(a)
	for _, o := range apply.UsersFirst(objects) {
		if err := deleter.Delete(ctx, o); err != nil && !problem.Is(err, problem.NotFound) { // an earlier deletion may have finished
			return cmp.Or(ctx.Err(), err)
		}
		a.Printf("%s  %s\n", o.ID, deletedWord(o))
		security.NoteRemnants(a, o)
	}
	return nil
}
