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

// maxClientBytes is the longest client that the servers accept.
const maxClientBytes = 128

// startsClients reports whether each start of a task creates a client that must be recorded.
func (a *attachment) startsClients() bool {
	_, lists := a.volume.backend.(storage.ClientLister)
	return lists && a.Use.VM && !a.Use.ReadOnly && !a.holdsState()
}

// holdsState reports whether the volume is a VM's state volume, which has no lasting client.
func (a *attachment) holdsState() bool {
	for _, c := range a.Users {
		if c.State {
			return true
		}
	}
	return false
}

// beginSearch notes the clients that exist before this node opens the image.
func (a *attachment) beginSearch(ctx context.Context) (err error) {
	if lister, ok := a.volume.backend.(storage.ClientLister); ok && !a.Use.ReadOnly && !a.holdsState() {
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

// reportNode reports a storage.Publisher's name for the node as the only client.
func (m *Manager) reportNode(ctx context.Context, a *attachment) error {
	publisher, ok := a.volume.backend.(storage.Publisher)
	if !ok {
		return nil
	}
	id, err := publisher.NodeID(ctx)
	if id == "" || len(id) > maxClientBytes {
		return err
	}
	a.Clients, a.Unreported = []string{id}, true
	for _, c := range a.Users {
		if c.Mirror { // the record still describes the other copy; pivot reports this one
			a.Unreported = false
		}
	}
	return m.reportClients(ctx, a)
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
