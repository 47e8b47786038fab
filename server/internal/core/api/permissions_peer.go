package api

import "github.com/berthd/berth/internal/security/identity"

// peerRules covers the calls that agents, conductors and servers make to each other.
var peerRules = map[string]rule{
	"AgentService/FindPeers":       peerOnly(identity.Node),
	"AgentService/AnnounceBlobs":   peerOnly(identity.Node),
	"AgentService/Session":         peerOnly(identity.Node),
	"AgentService/Stream":          peerOnly(identity.Node),
	"AgentService/FetchDisk":       peerOnly(identity.Node),
	"AgentService/TakeOver":        peerOnly(identity.Node),
	"AgentService/ResolveImage":    peerOnly(identity.Node),
	"AgentService/AnnounceRestart": peerOnly(identity.Node),
	"AgentService/FetchImage":      peerOnly(identity.Node),
	"AgentService/SignChassis":     peerOnly(identity.Node),
	"AgentService/DrainAlloc":      peerOnly(identity.Node),
	"AgentService/OpenPool":        peerOnly(identity.Node),
	"AgentService/OpenVolume":      peerOnly(identity.Node),
	"AgentService/CloseVolume":     peerOnly(identity.Node),

	"InternalService/JoinSwarm":          peerOnly(identity.Server),
	"InternalService/RecordBlobs":        peerOnly(identity.Server),
	"InternalService/RegisterNode":       peerOnly(identity.Server),
	"InternalService/AddVolumeWriter":    peerOnly(identity.Server),
	"InternalService/RemoveVolumeWriter": peerOnly(identity.Server),
	"InternalService/ClaimNode":          peerOnly(identity.Server),
	"InternalService/ReportAllocs":       peerOnly(identity.Server),
	"InternalService/RecordUsage":        peerOnly(identity.Server),
	"InternalService/TouchNodes":         peerOnly(identity.Server),
	"InternalService/MarkRestarting":     peerOnly(identity.Server),
	"InternalService/LocateNode":         peerOnly(identity.Server),
	"InternalService/Relay":              peerOnly(identity.Server),
	"InternalService/FindImageFiles":     peerOnly(identity.Server),
	"InternalService/CopyImage":          peerOnly(identity.Server),
	"InternalService/SendImage":          peerOnly(identity.Server),

	"UsagePeerService/ReadUsageSteps": peerOnly(identity.Server),

	"HistoryPeerService/CopyHistory":  peerOnly(identity.Server),
	"HistoryPeerService/NoteHistory":  peerOnly(identity.Server),
	"HistoryPeerService/CheckHistory": peerOnly(identity.Server),

	"ConductorService/SyncMachines":      peerOnly(identity.Node),
	"ConductorService/ReportMachine":     peerOnly(identity.Node),
	"ConductorService/IssueMachineToken": peerOnly(identity.Node).audited(),

	"KeyringPeerService/GetSecretFingerprint": peerOnly(identity.Server),
	"KeyringPeerService/StageSecret":          peerOnly(identity.Server).audited().strict(),
	"KeyringPeerService/SyncKeyFile":          peerOnly(identity.Server).strict(),
	"KeyringPeerService/SyncOVN":              peerOnly(identity.Server),
	"KeyringPeerService/ForgetMember":         peerOnly(identity.Server),
}
