package security

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ProjectCommands returns `berth project`.
func ProjectCommands(a *cli.App) *cobra.Command {
	remove := namespaceDelete(a)
	remove.Short = "Delete an empty project with its network, and list what remains"
	return a.Group("project", "Manage projects, their members and their service accounts",
		"A project is a namespace with members. Select one with -n. An operator changes its quota with `berth namespace apply`.\n"+
			"Commands start in your project if you have only one. Otherwise select one with `berth project use`, because any owner can add you to a "+
			"project.",
		projectCreate(a), projectList(a), projectStatus(a), projectUse(a), remove, memberCommands(a), serviceAccountCommands(a))
}

// quotaFlags are the flags of `project create` that set the quota's resource of the same name.
var quotaFlags = [][2]string{
	{"cpu", "quota of CPU `threads`"}, {"memory", "quota of memory, a `size` such as 256GiB"}, {"storage", "quota of volumes and VM disks, a `size` such as 2TiB"},
}

func projectCreate(a *cli.App) *cobra.Command {
	var cmd *cobra.Command
	q := &berthv1.CreateProjectRequest{Quota: &berthv1.Quota{}}
	cmd = cli.Query(a, "create NAME", "Create a project from a template, and invite its owner",
		"The project gets a quota, limits, a private network with outside access, a security group and a backup policy, as far as the cluster provides them. "+
			"Repeat the command to add the parts that were skipped. It changes no existing part, except for the amounts in its flags.",
		func(ctx context.Context, c *client.Client, args []string) (*berthv1.CreateProjectResponse, error) {
			for _, flag := range quotaFlags {
				if !cmd.Flags().Changed(flag[0]) {
					continue
				}
				one := &berthv1.Quota{}
				if err := SetQuota(one, flag[0]+"="+cmd.Flags().Lookup(flag[0]).Value.String()); err != nil {
					return nil, problem.New(problem.Invalid, "-"+flag[0], "%s", strings.TrimPrefix(problem.From(err).Reason, flag[0]+": "))
				} else if proto.Size(one) == 0 {
					return nil, problem.New(problem.Invalid, "-"+flag[0], "the amount must be above 0")
				}
				proto.Merge(q.GetQuota(), one)
			}
			q.Name = args[0]
			return c.Projects.CreateProject(ctx, q)
		}, func(r *berthv1.CreateProjectResponse) { printCreatedProject(a, r) })
	cmd.Example = "  berth project create shop -owner alice -cpu 64 -memory 256GiB -storage 2TiB"
	cmd.Flags().StringVar(&q.Owner, "owner", "", "`user` who owns the project; a new one is invited")
	cmd.Flags().StringVar(&q.OwnerGroup, "owner-group", "", "`group` of users that owns the project")
	cmd.Flags().StringVar(&q.Template, "from", "", "`name` of a project_template (default: \"default\", or the built-in template)")
	cmd.Flags().StringVar(&q.Description, "description", "", "`text` that describes the project")
	for _, flag := range quotaFlags {
		cmd.Flags().String(flag[0], "", flag[1]+" (default: the template's)")
	}
	cmd.Flags().BoolVar(&q.Confirm, "confirm", false, confirmMemberHelp)
	cmd.MarkFlagsMutuallyExclusive("owner", "owner-group")
	return cmd
}

func printCreatedProject(a *cli.App, r *berthv1.CreateProjectResponse) {
	name := r.GetNamespace().GetName()
	if r.GetCreated() {
		a.Printf("Created project %s.\n", name)
	} else {
		a.Printf("Project %s exists.\n", name)
	}
	var skipped []*berthv1.ProjectPart
	for _, p := range r.GetParts() {
		switch label := strings.ReplaceAll(p.GetName(), "_", " "); {
		case p.GetOutcome() == "skipped":
			skipped = append(skipped, p)
		case r.GetCreated():
			a.Printf("  %-15s %s\n", label, ui.OneLine(p.GetDetail()))
		default:
			a.Printf("  %-15s %s: %s\n", label, p.GetOutcome(), ui.OneLine(p.GetDetail()))
		}
	}
	if len(skipped) > 0 {
		a.Printf("\nSkipped:\n")
	}
	for _, p := range skipped {
		a.Printf("  %-15s %s\n", p.GetName(), ui.OneLine(p.GetDetail()))
		if p.GetRemedy() != "" {
			a.Printf("  %-15s To add it, %s, and repeat this command.\n", "", ui.OneLine(p.GetRemedy()))
		}
	}
	if r.GetOwner() != nil {
		a.Printf("\n")
		printMember(a, name, r.GetOwner())
	}
}

func projectList(a *cli.App) *cobra.Command {
	return cli.List(a, "list", "List the projects that you can see", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Namespace, error) {
		list, err := allNamespaces(ctx, c)
		return slices.DeleteFunc(list, func(n *berthv1.Namespace) bool { return n.GetTemplate() == "" && len(n.GetMembers()) == 0 }), err
	}, cli.Table[*berthv1.Namespace]{
		EmptyNote: "No projects. An operator creates one with: berth project create NAME -owner USER",
		Columns:   []ui.Column{{Title: "CURRENT"}, {Title: "PROJECT"}, {Title: "MEMBERS", Right: true}, {Title: "DESCRIPTION", Shrink: 11}},
		Row: func(n *berthv1.Namespace) []any {
			return []any{map[bool]string{true: "*"}[n.GetName() == a.SelectedNamespace()], n.GetName(), len(n.GetMembers()), n.GetDescription()}
		},
	}.Printer(a))
}

func projectUse(a *cli.App) *cobra.Command {
	cmd := a.Leaf("use NAME", "Set the project in which the commands of the saved login start", "", func(ctx context.Context, args []string) error {
		saved, err := a.Flags.SavedLogin(a.Getenv)
		if err != nil {
			return err
		}
		if saved == (cli.Login{}) {
			return problem.New(problem.Invalid, "", "there is no saved login for this cluster").WithRemedy("run berth login, or set BERTH_NAMESPACE")
		}
		c, err := a.API()
		if err != nil {
			return err
		}
		if _, err := c.Namespaces.GetNamespace(ctx, &berthv1.GetNamespaceRequest{Name: args[0]}); err != nil {
			return err
		}
		saved.Namespace = args[0]
		if err := a.SaveLogin(saved); err != nil {
			return err
		}
		if a.Printf("Commands now start in project %s.\n", args[0]); a.Getenv(cli.Environment["namespace"]) != "" {
			a.Warn([]string{"BERTH_NAMESPACE is set, and overrides the saved project"})
		}
		return nil
	})
	cmd.ValidArgsFunction = a.CompleteNamespaces
	return cmd
}

// ByAuthor returns " by NAME", or "" for nil.
func ByAuthor(author *berthv1.Author) string {
	if author == nil {
		return ""
	}
	return " by " + ui.OneLine(author.GetName())
}
