package cli

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
)

// Fetch returns the result of a command from the servers.
type Fetch[T any] func(ctx context.Context, c *client.Client, args []string) (T, error)

// Query returns a command whose result is one message, such as an object's status. The command has the output flags,
// and calls text unless they select a structured format.
func Query[M proto.Message](a *App, use, short, long string, fetch Fetch[M], text func(M)) *cobra.Command {
	return a.WithOutput(a.Remote(use, short, long, func(ctx context.Context, c *client.Client, args []string) error {
		m, err := fetch(ctx, c, args)
		if err != nil {
			return err
		}
		return a.Show(m, func() { text(m) })
	}))
}

// List is like Query for a list of messages. text is usually a Table's Printer.
func List[M proto.Message](a *App, use, short, long string, fetch Fetch[[]M], text func([]M)) *cobra.Command {
	return a.WithOutput(a.Remote(use, short, long, func(ctx context.Context, c *client.Client, args []string) error {
		items, err := fetch(ctx, c, args)
		if err != nil {
			return err
		}
		return ShowList(a, items, func() { text(items) })
	}))
}

// Delete returns a command that deletes the object that its argument names. noun is the object's type.
func Delete(a *App, use, short, long, noun string, remove func(ctx context.Context, c *client.Client, name string) error) *cobra.Command {
	return a.Remote(use, short, long, func(ctx context.Context, c *client.Client, args []string) error {
		if err := remove(ctx, c, args[0]); err != nil {
			return err
		}
		a.Printf("Deleted %s %s.\n", noun, args[0])
		return nil
	})
}
