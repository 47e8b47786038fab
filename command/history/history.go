// Package history implements the commands history and usage. Package command adds them to the tree.
package history

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	defaultLimit = 100
	maxPage      = 10_000
	timeLayout   = time.DateTime
)

// Command returns `berth history`.
func Command(a *cli.App) *cobra.Command {
	var limit uint
	q := &berthv1.ListHistoryRequest{}
	cmd := a.Remote("history [KIND/NAME]", "Show who did what, and what Berth did",
		"Lists the latest events, oldest first, in local time. It covers all that you may read, unless you pass -namespace. "+
			"The argument selects an object, such as job/web, vm/db, volume/pgdata or node/h1. KIND/ selects a kind, and NAME the objects of any kind with that name.\n\n"+
			"Events of nodes and machines need cluster-read, those of variables need secret-read, and those of users, tokens, policies and the cluster need admin. "+
			"A new namespace inherits no history from a deleted one. Elections and outages of servers are not recorded, nor is the command of an exec.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if q.Namespace = namespace(a); len(args) > 0 {
				var found bool
				if q.Kind, q.Name, found = strings.Cut(args[0], "/"); !found {
					q.Kind, q.Name = "", args[0]
				}
			}
			var extent *berthv1.HistoryExtent
			events, more, err := latest(limit, func(token string, size uint32) ([]*berthv1.HistoryEvent, string, error) {
				q.PageToken, q.PageSize = token, size
				resp, err := c.History.ListHistory(ctx, q)
				extent = resp.GetExtent()
				return resp.GetEvents(), resp.GetNextPageToken(), err
			})
			if err != nil {
				return err
			}
			defer noteExtent(a, extent, q.GetSince(), more)
			return cli.ShowList(a, events, func() { printEvents(a, events) })
		})
	registerPeriod(cmd.Flags(), &q.Since, &q.Until)
	f := cmd.Flags()
	f.UintVar(&limit, "limit", defaultLimit, "list at most this `number` of events; 0 lists all")
	f.StringVar(&q.User, "user", "", "list only what the user or token with this `name` did; \"berth\" selects what Berth did")
	f.StringVar(&q.Action, "action", "", "list only this `action`, such as created, updated, deleted, stopped, failed or exec")
	f.StringVar(&q.Search, "search", "", "list only events that contain this `text`")
	f.BoolVar(&q.Warnings, "warnings", false, "list only failures and outages")
	cmd.AddCommand(jobsCommand(a), resultCommand(a))
	return a.WithOutput(cmd)
}

// namespace returns the namespace of the flag, or "*". One in the environment or the login must not hide the rest.
func namespace(a *cli.App) string { return cmp.Or(a.Flags.Namespace, "*") }

// registerPeriod adds -since and -until.
func registerPeriod(f *pflag.FlagSet, since, until **timestamppb.Timestamp) {
	parse := func(to **timestamppb.Timestamp) func(string) error {
		return func(text string) error {
			at, err := cli.ParseTime(text, time.Now())
			*to = timestamppb.New(at)
			return err
		}
	}
	f.Func("since", "start of the period: a `time` such as 2026-01-02 or 2026-01-02T15:04:05Z, or an age such as 12h or 30d", parse(since))
	f.Func("until", "end of the period: a `time` or an age (default now)", parse(until))
}

// latest returns up to limit items of a list that is served newest first, in the opposite order. A limit of 0 means all.
func latest[T any](limit uint, page func(token string, size uint32) ([]T, string, error)) (all []T, more bool, _ error) {
	want := cmp.Or(min(limit, 1<<30), 1<<30)
	for token := ""; ; {
		items, next, err := page(token, uint32(min(want+1-uint(len(all)), maxPage))) // one more shows whether older ones exist
		if err != nil {
			return nil, false, err
		}
		all, token = append(all, items...), next
		if more = uint(len(all)) > want; more || token == "" {
			all = all[:min(uint(len(all)), want)]
			slices.Reverse(all)
			return all, more, nil
		}
	}
}

func formatTime(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().Local().Format(timeLayout)
}

// noteExtent prints what a result lacks to standard error.
func noteExtent(a *cli.App, extent *berthv1.HistoryExtent, since *timestamppb.Timestamp, more bool) {
	if more {
		a.Note("Older entries are omitted; raise -limit, or pass -until.")
	} else if since != nil && since.AsTime().Before(extent.GetStart().AsTime()) {
		a.Note("The history starts at %s.", formatTime(extent.GetStart()))
	}
	for _, gap := range extent.GetGaps() {
		a.Note("Warning: the server lacks the history from %s to %s; see berth health.", formatTime(gap.GetFrom()), formatTime(gap.GetTo()))
	}
}

// formatActor returns a text such as "bob (token ci)".
func formatActor(by *berthv1.Actor) string {
	switch {
	case by == nil:
		return "Berth"
	case by.GetMethod() == "": // below feature level 4
		return "unknown"
	case by.GetToken() != "":
		return formatUser(by.GetAuthor()) + " (token " + by.GetToken() + ")"
	}
	return cmp.Or(formatUser(by.GetAuthor()), "anonymous")
}

// formatUser marks a token, so that its name is not mistaken for a user's.
func formatUser(user *berthv1.Author) string {
	if strings.HasPrefix(user.GetId(), "token:") {
		return "token " + user.GetName()
	}
	return user.GetName()
}

// printEvents prints lines rather than a table, which would truncate the causes.
func printEvents(a *cli.App, events []*berthv1.HistoryEvent) {
	if len(events) == 0 {
		a.Printf("No events match.\n")
	}
	const maxWidth = 28
	width := 0
	for _, e := range events {
		width = max(width, min(len(formatActor(e.GetActor())), maxWidth))
	}
	for _, e := range events {
		line := ui.OneLine(e.GetSummary())
		if e.GetWarning() {
			line = a.Paint(ui.Warn, line)
		}
		if e.GetDetail() != "" {
			line += ": " + ui.OneLine(e.GetDetail())
		}
		if e.GetNextStep() != "" {
			line += a.Paint(ui.Faint, " ("+ui.OneLine(e.GetNextStep())+")")
		}
		a.Printf("%s  %-*s  %s\n", formatTime(e.GetTime()), width, ui.OneLine(formatActor(e.GetActor())), line)
	}
}
