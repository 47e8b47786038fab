package packs

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) list() *cobra.Command {
	q := &berthv1.ListPacksRequest{}
	cmd := a.Remote("list", "List installations", "", func(ctx context.Context, c *client.Client, _ []string) error {
		r, err := c.Packs.ListPacks(ctx, q)
		if err != nil {
			return err
		}
		return cli.ShowList(a.App, r.GetPacks(), func() error {
			if len(r.GetPacks()) == 0 {
				a.Printf("No packs are installed. List the available ones with: berth pack catalogue\n")
				return nil
			}
			t := ui.NewTable(ui.Column{Title: "NAME"}, cli.NamespaceColumn, ui.Column{Title: "PACK"}, ui.Column{Title: "VERSION", Drop: 2}, ui.Column{Title: "REVISION", Drop: 3},
				ui.Column{Title: "STATE"}, ui.Column{Title: "HEALTH"}, ui.Column{Title: "UPDATED", Drop: 1}, ui.Column{Title: "NEWER"}, ui.Column{Title: "SECURITY"})
			for _, p := range r.GetPacks() {
				t.Add(p.GetName(), p.GetNamespace(), p.GetPack(), p.GetVersion(), strconv.Itoa(int(p.GetRevision())),
					ui.Status(p.GetState()), ui.Status(p.GetHealth()), ui.Ago(p.GetUpdateTime(), time.Now()), newerCell(p.GetUpdates()), securityCell(p.GetUpdates()))
			}
			return a.Table(t)
		})
	})
	cmd.Flags().BoolVar(&q.All, "all", false, "include uninstalled packs whose data is kept")
	return a.WithOutput(cmd)
}

func (a *app) getPack(ctx context.Context, name string) (*berthv1.PackStatus, error) {
	c, err := a.API()
	if err != nil {
		return nil, err
	}
	return c.Packs.GetPack(ctx, &berthv1.GetPackRequest{Name: name})
}

func (a *app) status() *cobra.Command {
	cmd := a.Leaf("status NAME", "Show an installation's values, objects and notes", "", func(ctx context.Context, args []string) error {
		s, err := a.getPack(ctx, args[0])
		if err != nil {
			return err
		}
		return a.Show(s, func() error { return a.printStatus(s) })
	})
	return a.WithOutput(cmd)
}

func (a *app) printStatus(s *berthv1.PackStatus) error {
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
	t := ui.NewTable(ui.Column{Title: "OBJECT", Shrink: 16}, ui.Column{Title: "STATUS"}, ui.Column{Title: "DETAIL", Shrink: 20})
	for _, o := range s.GetObjects() {
		t.Add(o.GetKind()+"/"+o.GetName(), ui.Status(o.GetStatus()), o.GetDetail())
	}
	if err := a.Table(t); err != nil {
		return err
	}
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
	return nil
}

func (a *app) history() *cobra.Command {
	cmd := a.Leaf("history NAME", "List an installation's revisions", "The latest 10 are kept.", func(ctx context.Context, args []string) error {
		s, err := a.getPack(ctx, args[0])
		if err != nil {
			return err
		}
		return cli.ShowList(a.App, s.GetHistory(), func() error {
			t := ui.NewTable(ui.Column{Title: "REVISION"}, ui.Column{Title: "OPERATION"}, ui.Column{Title: "VERSION"}, ui.Column{Title: "RESULT"}, ui.Column{Title: "TIME", Drop: 3},
				ui.Column{Title: "USER", Drop: 2}, ui.Column{Title: "SOURCE", Drop: 1, Shrink: 12}, ui.Column{Title: "NOTE", Shrink: 12})
			for _, r := range s.GetHistory() {
				t.Add(strconv.Itoa(int(r.GetNumber())), r.GetOperation(), r.GetVersion(), ui.Status(cmp.Or(r.GetResult(), "running")), r.GetTime(), r.GetUser(), r.GetSource(), r.GetNote())
			}
			return a.Table(t)
		})
	})
	return a.WithOutput(cmd)
}

func (a *app) run() *cobra.Command {
	var yes bool
	var member uint32
	var cmd *cobra.Command
	cmd = a.Leaf("run NAME [ACTION] [PARAMETER=VALUE...]", "Run an action of an installation, such as a backup",
		"Without ACTION, lists the actions. Standard output is the action's own.",
		func(ctx context.Context, args []string) error {
			s, err := a.getPack(ctx, args[0])
			if err != nil {
				return err
			}
			actions := s.GetInfo().GetManifest().GetActions()
			if len(args) == 1 {
				return a.printActions(actions)
			}
			q := &berthv1.RunPackActionRequest{Name: args[0], Action: args[1]}
			if q.Parameters, err = pairs("", args[2:]); err != nil {
				return err
			}
			if cmd.Flags().Changed("member") {
				q.Member = &member
			}
			if i := slices.IndexFunc(actions, func(x *berthv1.PackAction) bool { return x.GetName() == args[1] }); i >= 0 && actions[i].GetConfirm() != "" {
				if err := a.Confirm(yes, "%s Continue?", ui.OneLine(actions[i].GetConfirm())); err != nil {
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
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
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

func (a *app) printActions(actions []*berthv1.PackAction) error {
	if len(actions) == 0 {
		a.Printf("The pack has no actions.\n")
		return nil
	}
	t := ui.NewTable(ui.Column{Title: "ACTION"}, ui.Column{Title: "PARAMETERS", Shrink: 16}, ui.Column{Title: "DESCRIPTION", Shrink: 20})
	for _, action := range actions {
		var parameters []string
		for _, p := range action.GetParameters() {
			text := p.GetName() + "=VALUE"
			if p.Default != nil {
				text = "[" + text + "]"
			}
			parameters = append(parameters, text)
		}
		t.Add(action.GetName(), strings.Join(parameters, " "), action.GetDescription())
	}
	return a.Table(t)
}
