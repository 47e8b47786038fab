package manager

import (
	"context"
	"slices"

	"github.com/berthd/berth/agent/internal/storage"
)

// A pool lists its clients without naming their nodes. The node's own client is the one that appears
// after the servers have admitted it.

// maxClients limits the clients that an attachment remembers. Each start of a VM replaces the last one.
const maxClients = 8

// startsClients reports whether each start of a task creates a client that must be recorded.
func (a *attachment) startsClients() bool {
	_, lists := a.volume.backend.(storage.ClientLister)
	return lists && a.Use.VM && !a.Use.ReadOnly
}

// beginSearch notes the clients that exist before this node opens the image.
func (a *attachment) beginSearch(ctx context.Context) (err error) {
	if lister, ok := a.volume.backend.(storage.ClientLister); ok && !a.Use.ReadOnly {
		a.Foreign, err = lister.Clients(ctx, a.volume.image)
		a.Searching = true
	}
	return err
}

// search adds new clients. It ends the search when it sees one again, which a short command is not.
func (a *attachment) search(ctx context.Context) error {
	if !a.Searching {
		return nil
	}
	clients, err := a.volume.backend.(storage.ClientLister).Clients(ctx, a.volume.image)
	for _, client := range clients {
		switch {
		case slices.Contains(a.Foreign, client):
		case slices.Contains(a.Clients, client):
			a.Searching = false
		default:
			a.Clients, a.Unreported = append(a.Clients, client), true
		}
	}
	a.Clients = a.Clients[max(0, len(a.Clients)-maxClients):]
	return err
}

// reportClients sends the clients to the servers, for each allocation that uses them.
func (m *Manager) reportClients(ctx context.Context, a *attachment) error {
	if !a.Unreported {
		return nil
	}
	for _, c := range a.Users {
		if _, err := m.admit(ctx, c, a.Clients); err != nil {
			return err
		}
	}
	a.Unreported = false
	return nil
}
