package command

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) allocMigrate() *cobra.Command {
	var o output
	var detach bool
	req := &berthv1.MigrateAllocRequest{}
	cmd := a.leaf("migrate ALLOC", "Move a virtual machine to another node while it runs",
		"Its successor is placed first, with all that it needs; where there is no room nothing happens. Until the machine is handed over it goes on "+
			"where it is, whatever fails. To call it off, stop the successor. Ctrl-C stops watching, not the move.",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			req.AllocId = args[0]
			r, err := c.Allocs.MigrateAlloc(ctx, req)
			if err != nil {
				return err
			}
			if !o.forPrograms() {
				a.printf("%s moves to %s as %s.\n", args[0], nodeWord(r.GetNodeName(), r.GetNodeId()), ui.ShortID(r.GetAllocId()))
			}
			if detach {
				return a.show(&o, r, func() error { return nil })
			}
			moved, err := a.watchMove(ctx, c, r.GetAllocId(), !o.forPrograms())
			if err != nil {
				return err
			}
			return a.show(&o, moved, func() error { return nil })
		})
	cmd.Flags().StringVar(&req.NodeId, "node", "", "`node` to move to (default the one that fits best)")
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait until it has moved")
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

// watchMove tells how a move goes until the successor runs, which it gives, or has given up.
func (a *app) watchMove(ctx context.Context, c *client.Client, id string, tell bool) (*berthv1.Alloc, error) {
	const look = 10 * time.Second
	p := a.newProgress()
	var now *berthv1.Alloc
	for {
		next, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id, Index: now.GetModifyRevision(), Wait: durationpb.New(look)})
		if ctx.Err() != nil {
			a.note("Stopped watching; the move goes on. berth alloc status %s", ui.ShortID(id))
			return nil, &exitStatus{code: exitInterrupted}
		}
		if err != nil {
			return nil, err
		}
		now = next
		m := migrationOf(now)
		if tell && m.GetTotalBytes() > 0 && m.GetFinishTime() == nil {
			p.Update([]ui.Stage{{Label: m.GetPhase(), Done: percent(m), Total: 100, Detail: ui.Bytes(m.GetSentBytes()) + " of " + ui.Bytes(m.GetTotalBytes())}})
		}
		switch {
		case now.Ran():
			if tell {
				a.printf("Done: it %s. berth alloc status %s\n", migrationWords(m), ui.ShortID(id))
			}
			return now, nil
		case now.Terminal() || !now.Wanted():
			return nil, problem.New(problem.Conflict, "", "it did not move, and goes on where it was: %s", cmp.Or(ui.OneLine(reason(now)), "no reason given")).
				WithRemedy("berth alloc status %s has the steps", ui.ShortID(id))
		}
	}
}

func percent(m *berthv1.Migration) int {
	return int(100 * m.GetSentBytes() / max(m.GetTotalBytes(), 1))
}

// migrationOf is how an allocation's task comes, or came, from another node; nil: it does not.
func migrationOf(a *berthv1.Alloc) *berthv1.Migration {
	for _, t := range a.GetTasks() {
		if t.GetMigration() != nil {
			return t.GetMigration()
		}
	}
	return nil
}

// migrationWords say how a move goes, or went.
func migrationWords(m *berthv1.Migration) string {
	if m.GetFinishTime() == nil {
		words := "is coming from another node while it runs: " + m.GetPhase()
		if m.GetTotalBytes() > 0 {
			words += fmt.Sprintf(", %d %% of %s", percent(m), ui.Bytes(m.GetTotalBytes()))
		}
		return words
	}
	words := fmt.Sprintf("came from another node while it ran, %s in %s", ui.Bytes(m.GetTotalBytes()),
		ui.Seconds(m.GetFinishTime().AsTime().Sub(m.GetStartTime().AsTime())))
	if m.GetDowntime() != nil {
		words += fmt.Sprintf(", and stood still for %d ms", m.GetDowntime().AsDuration().Milliseconds())
	}
	return words
}
