package access

import (
	"cmp"
	"context"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
)

// ContextCommands returns `berth context`.
func ContextCommands(core *cli.App) *cobra.Command {
	a := &app{App: core}
	return a.Group("context", "Manage saved logins, and switch among clusters",
		"A context is a saved login with a name. `berth login -context NAME` creates one, and a login without a name is the context \"default\". "+
			"The flag -context overrides BERTH_CONTEXT, which overrides `berth context use`. The flag also overrides BERTH_ADDR, BERTH_TOKEN and the TLS variables.",
		a.contextList(), a.contextUse(), a.contextAdd(), a.contextDelete(),
		a.Leaf("current", "Show the name of the current context", "", func(context.Context, []string) error {
			a.Printf("%s\n", cli.CurrentContext(a.Getenv))
			return nil
		}))
}

// contextRow is a context in a list. It has no token.
type contextRow struct {
	Name      string `json:"name"`
	Current   bool   `json:"current"`
	Address   string `json:"address"`
	Namespace string `json:"namespace"`
	LoggedIn  bool   `json:"logged_in"`
}

func (a *app) contextList() *cobra.Command {
	cmd := a.Leaf("list", "List the contexts", "", func(context.Context, []string) error {
		var rows []contextRow
		for _, name := range cli.Contexts(a.Getenv) {
			l, err := cli.LoadContext(a.Getenv, name)
			if err != nil {
				a.PrintError(err)
			}
			rows = append(rows, contextRow{name, name == cli.CurrentContext(a.Getenv), l.Address, cmp.Or(l.Namespace, "default"), l.Token != ""})
		}
		return cli.Table[contextRow]{
			EmptyNote: "No contexts. Create one with: berth login -context NAME -addr ADDRESS",
			Columns:   []ui.Column{{Title: "CURRENT"}, {Title: "NAME"}, {Title: "ADDRESS", Shrink: 21}, {Title: "NAMESPACE"}, {Title: "TOKEN"}},
			Row: func(r contextRow) []any {
				return []any{map[bool]string{true: "*"}[r.Current], r.Name, r.Address, r.Namespace, map[bool]string{true: "saved", false: "none"}[r.LoggedIn]}
			},
		}.Show(a.App, rows)
	})
	return a.WithOutput(cmd)
}

// onContext returns a command whose argument is an existing context.
func (a *app) onContext(use, short, long string, do func(name string) error) *cobra.Command {
	cmd := a.Leaf(use, short, long, func(_ context.Context, args []string) error {
		if err := cli.CheckContextName(args[0]); err != nil {
			return err
		}
		if args[0] != cli.DefaultContext && !slices.Contains(cli.Contexts(a.Getenv), args[0]) {
			return cli.UnknownContext(args[0])
		}
		return do(args[0])
	})
	cmd.ValidArgsFunction = func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return cli.Contexts(a.Getenv), cobra.ShellCompDirectiveNoFileComp
	}
	return cmd
}

func (a *app) contextUse() *cobra.Command {
	return a.onContext("use NAME", "Switch to a context", "", func(name string) error {
		if err := cli.SaveContext(a.Getenv, name); err != nil {
			return err
		}
		a.Printf("Switched to context %s.\n", name)
		for _, flag := range []string{"context", "addr", "token"} {
			if variable := cli.Environment[flag]; a.Getenv(variable) != "" {
				a.Warn([]string{variable + " is set, and overrides the context"})
			}
		}
		return nil
	})
}

func (a *app) contextAdd() *cobra.Command {
	return a.Leaf("add NAME", "Save the connection settings as a context",
		"Saves the address, namespace, token and TLS settings from the flags, the environment and the current context, without contacting the cluster. "+
			"Use it for a cluster without access control, or to name the current login.",
		func(_ context.Context, args []string) error {
			name := args[0]
			if err := cli.CheckContextName(name); err != nil {
				return err
			}
			if slices.Contains(cli.Contexts(a.Getenv), name) {
				return problem.New(problem.Conflict, "context", "context %q already exists", name).WithRemedy("delete it first, or replace it with berth login -context %s", name)
			}
			a.Flags.Offline = true
			if _, err := a.API(); err != nil { // it validates the address
				return err
			}
			l, err := a.newLogin(nil)
			if err != nil {
				return err
			}
			l.Namespace = a.Flags.CurrentNamespace(a.Getenv)
			a.Pin(name)
			if err = a.SaveLogin(l); err == nil {
				a.Printf("Added context %s for %s. Switch to it with: berth context use %[1]s\n", name, l.Address)
			}
			return err
		})
}

func (a *app) contextDelete() *cobra.Command {
	cmd := a.onContext("delete NAME", "Delete a context", "Its token stays valid. To revoke the token, run `berth logout -context NAME` first.", func(name string) error {
		if !slices.Contains(cli.Contexts(a.Getenv), name) {
			return cli.UnknownContext(name)
		}
		if l, _ := cli.LoadContext(a.Getenv, name); l.Token != "" { // an unreadable login can be deleted
			if err := a.Confirm("Delete context %s with its token?", name); err != nil {
				return err
			}
		}
		if err := os.Remove(cli.ContextPath(a.Getenv, name)); err != nil {
			return err
		}
		a.Printf("Deleted context %s.\n", name)
		if name != cli.DefaultContext && cli.SavedContext(a.Getenv) == name { // switching silently would send commands to another cluster
			a.Note("It was the current context. Select another with: berth context use NAME")
		}
		return nil
	})
	return a.WithYes(cmd)
}
