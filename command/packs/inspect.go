package packs

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// InstallationTable lists installations.
var InstallationTable = cli.Table[*berthv1.PackSummary]{
	Empty: "No packs are installed. List the available ones with: berth pack catalogue",
	Columns: []ui.Column{{Title: "NAME"}, cli.NamespaceColumn, {Title: "PACK"}, {Title: "VERSION", Drop: 2}, {Title: "REVISION", Drop: 3},
		{Title: "STATE"}, {Title: "HEALTH"}, {Title: "UPDATED", Drop: 1}, {Title: "NEWER"}, {Title: "SECURITY"}},
	Row: func(p *berthv1.PackSummary) []any {
		return []any{p.GetName(), p.GetNamespace(), p.GetPack(), p.GetVersion(), strconv.Itoa(int(p.GetRevision())),
			ui.Status(p.GetState()), ui.Status(p.GetHealth()), ui.Ago(p.GetUpdateTime()), newerCell(p.GetUpdates()), securityCell(p.GetUpdates())}
	},
}

func (a *app) list() *cobra.Command {
	q := &berthv1.ListPacksRequest{}
	cmd := cli.List(a.App, "list", "List installations", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.PackSummary, error) {
		r, err := c.Packs.ListPacks(ctx, q)
		return r.GetPacks(), err
	}, InstallationTable.Printer(a.App))
	cmd.Flags().BoolVar(&q.All, "all", false, "include uninstalled packs whose data is kept")
	return cmd
}

func (a *app) getPack(ctx context.Context, c *client.Client, name string) (*berthv1.PackStatus, error) {
	return c.Packs.GetPack(ctx, &berthv1.GetPackRequest{Name: name})
}

func (a *app) status() *cobra.Command {
	return cli.Query(a.App, "status NAME", "Show an installation's values, objects and notes", "", func(ctx context.Context, c *client.Client, args []string) (*berthv1.PackStatus, error) {
		return a.getPack(ctx, c, args[0])
	}, a.printStatus)
}

func (a *app) printStatus(s *berthv1.PackStatus) {
	p := s.GetSummary()
	a.Printf("%s  %s  %s\n", a.Paint(ui.Bold, p.GetName()), a.Status(p.GetState()), a.Status(p.GetHealth()))
	a.Printf("Pack    %s %s, revision %d\n", p.GetPack(), ui.OneLine(p.GetVersion()), p.GetRevision())
	a.printUpdates(p)
	if p.GetReason() != "" {
		a.Printf("Reason  %s\n", ui.OneLine(p.GetReason()))
	}
	for _, name := range cli.SortedKeys(s.GetValues()) {
		a.Printf("Value   %s=%s\n", name, ui.Truncate(ui.OneLine(s.GetValues()[name]), 100))
	}
	a.Printf("\n")
	cli.Table[*berthv1.PackObject]{
		Columns: []ui.Column{{Title: "OBJECT", Shrink: 16}, {Title: "STATUS"}, {Title: "DETAIL", Shrink: 20}},
		Row: func(o *berthv1.PackObject) []any {
			return []any{o.GetKind() + "/" + o.GetName(), ui.Status(o.GetStatus()), o.GetDetail()}
		},
	}.Print(a.App, s.GetObjects())
	switch p.GetState() {
	case "failed", "interrupted":
		retry := p.GetOperation()
		if retry != "stop" && retry != "start" && retry != "uninstall" {
			retry = "upgrade"
		}
		a.Printf("\nThe %s did not finish. Retry with: %s %s\n", p.GetOperation(), a.Qualify(p.GetNamespace(), packCommand(retry)), p.GetName())
	case "deployed":
		a.printText(s.GetInfo().GetManifest().GetNotes())
	}
}

func (a *app) history() *cobra.Command {
	return cli.List(a.App, "history NAME", "List an installation's revisions", "The latest 10 are kept.", func(ctx context.Context, c *client.Client, args []string) ([]*berthv1.PackRevision, error) {
		s, err := a.getPack(ctx, c, args[0])
		return s.GetHistory(), err
	}, cli.Table[*berthv1.PackRevision]{
		Columns: []ui.Column{{Title: "REVISION"}, {Title: "OPERATION"}, {Title: "VERSION"}, {Title: "RESULT"}, {Title: "TIME", Drop: 3},
			{Title: "USER", Drop: 2}, {Title: "SOURCE", Drop: 1, Shrink: 12}, {Title: "NOTE", Shrink: 12}},
		Row: func(r *berthv1.PackRevision) []any {
			return []any{strconv.Itoa(int(r.GetNumber())), r.GetOperation(), r.GetVersion(), ui.Status(cmp.Or(r.GetResult(), "running")), r.GetTime(), r.GetUser(), r.GetSource(), r.GetNote()}
		},
	}.Printer(a.App))
}

func (a *app) run() *cobra.Command {
	var member uint32
	var cmd *cobra.Command
	cmd = a.Remote("run NAME [ACTION] [PARAMETER=VALUE...]", "Run an action of an installation, such as a backup",
		"Without ACTION, lists the actions. Standard output is the action's own.",
		func(ctx context.Context, c *client.Client, args []string) error {
			s, err := a.getPack(ctx, c, args[0])
			if err != nil {
				return err
			}
			actions := s.GetInfo().GetManifest().GetActions()
			if len(args) == 1 {
				a.printActions(actions)
				return nil
			}
			q := &berthv1.RunPackActionRequest{Name: args[0], Action: args[1]}
			if q.Parameters, err = pairs("", args[2:]); err != nil {
				return err
			}
			if cmd.Flags().Changed("member") {
				q.Member = &member
			}
			if i := slices.IndexFunc(actions, func(x *berthv1.PackAction) bool { return x.GetName() == args[1] }); i >= 0 && actions[i].GetConfirm() != "" {
				if err := a.Confirm("%s Continue?", ui.OneLine(actions[i].GetConfirm())); err != nil {
					return err
				}
				q.Confirmed = true
			}
			stream, err := a.Client.Packs.RunPackAction(ctx, q)
			if err != nil {
				return err
			}
			return follow(stream, a.printOutput)
		})
	cmd.Flags().Uint32Var(&member, "member", 0, "run the command in the member with this `index`, whatever its role")
	return a.WithYes(cmd)
}

func (a *app) printOutput(p *berthv1.PackProgress) error {
	if p.GetStep() != "output" {
		a.Note("%s: %s", p.GetObject(), ui.OneLine(p.GetMessage()))
		return nil
	}
	_, _ = a.Err.Write(p.GetStderr())
	_, err := a.Out.Write(p.GetStdout())
	return err
}

func (a *app) printActions(actions []*berthv1.PackAction) {
	cli.Table[*berthv1.PackAction]{
		Empty:   "The pack has no actions.",
		Columns: []ui.Column{{Title: "ACTION"}, {Title: "PARAMETERS", Shrink: 16}, {Title: "DESCRIPTION", Shrink: 20}},
		Row: func(action *berthv1.PackAction) []any {
			var parameters []string
			for _, p := range action.GetParameters() {
				text := p.GetName() + "=VALUE"
				if p.Default != nil {
					text = "[" + text + "]"
				}
				parameters = append(parameters, text)
			}
			return []any{action.GetName(), strings.Join(parameters, " "), action.GetDescription()}
		},
	}.Print(a.App, actions)
}
