package history

import (
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/permit"
)

var permissions = permit.Rules{
	// The handlers select the records that the caller may see.
	"HistoryService/ListHistory":      permit.Authenticated(),
	"HistoryService/ListFinishedJobs": permit.Authenticated(),
	"HistoryService/GetFinishedJob":   permit.Authenticated(),
	"HistoryService/GetUsageReport":   permit.Authenticated(),

	"HistoryPeerService/CopyHistory":  permit.PeerOnly(identity.Server),
	"HistoryPeerService/NoteHistory":  permit.PeerOnly(identity.Server),
	"HistoryPeerService/CheckHistory": permit.PeerOnly(identity.Server),
}
