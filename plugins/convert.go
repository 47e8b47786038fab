package plugins

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func taskToWire(t *drivers.Task) *berthv1.DriverTask {
	return &berthv1.DriverTask{
		Id: t.ID, AllocId: t.AllocID, Name: t.Name, Job: t.Job, Group: t.Group, Namespace: t.Namespace, NamespaceId: t.NamespaceID, ByTenant: t.ByTenant,
		Config: t.Config, Env: t.Env, User: t.User, Resources: t.Resources, Grant: t.Grant, SharedCpus: t.SharedCPUs,
		Dirs: &berthv1.DriverDirs{
			Alloc: t.Dirs.Alloc, Shared: t.Dirs.Shared, Task: t.Dirs.Task,
			Secrets: t.Dirs.Secrets, Logs: t.Dirs.Logs, State: t.Dirs.State,
			Storage: t.Dirs.Storage, Place: t.Dirs.Place, Home: t.Dirs.Home,
		},
		LogMaxFiles: uint32(max(t.Logs.MaxFiles, 0)), LogMaxFileBytes: uint64(max(t.Logs.MaxFileBytes, 0)),
		KillSignal: t.KillSignal, KillTimeout: durationpb.New(t.KillTimeout),
		Ports: t.Ports, Devices: t.Devices, Cells: t.Cells,
		Network: networkToWire(t.Network), Mounts: convertAll(t.Mounts, mountToWire), Gids: t.GIDs,
		DeviceNodes: convertAll(t.DeviceNodes, deviceNodeToWire), OciHooks: convertAll(t.OCIHooks, ociHookToWire),
		OwnedFiles: convertAll(t.OwnedFiles, ownedFileToWire), ImageDigest: t.ImageDigest, Volumes: convertAll(t.Volumes, volumeToWire),
		Standby: standbyToWire(t.Standby), Stopped: t.Stopped, BestEffort: bestEffortToWire(t.BestEffort),
		UserNamespace: userNamespaceToWire(t.UserNamespace), Platform: t.Platform,
	}
}

func taskFromWire(t *berthv1.DriverTask) *drivers.Task {
	d := t.GetDirs()
	return &drivers.Task{
		ID: t.GetId(), AllocID: t.GetAllocId(), Name: t.GetName(), Job: t.GetJob(), Group: t.GetGroup(), Namespace: t.GetNamespace(),
		NamespaceID: t.GetNamespaceId(), ByTenant: t.GetByTenant(), Config: t.GetConfig(), Env: t.GetEnv(), User: t.GetUser(), Resources: t.GetResources(), Grant: t.GetGrant(),
		SharedCPUs: t.GetSharedCpus(), Standby: standbyFromWire(t.GetStandby()), Stopped: t.GetStopped(), BestEffort: bestEffortFromWire(t.GetBestEffort()),
		Dirs: drivers.Dirs{
			Alloc: d.GetAlloc(), Shared: d.GetShared(), Task: d.GetTask(),
			Secrets: d.GetSecrets(), Logs: d.GetLogs(), State: d.GetState(),
			Storage: d.GetStorage(), Place: d.GetPlace(), Home: d.GetHome(),
		},
		Logs:       drivers.LogPolicy{MaxFiles: int(t.GetLogMaxFiles()), MaxFileBytes: int64(t.GetLogMaxFileBytes())},
		KillSignal: t.GetKillSignal(), KillTimeout: t.GetKillTimeout().AsDuration(),
		Ports: t.GetPorts(), Devices: t.GetDevices(), Cells: t.GetCells(),
		Network: networkFromWire(t.GetNetwork()), Mounts: convertAll(t.GetMounts(), mountFromWire), GIDs: t.GetGids(),
		DeviceNodes: convertAll(t.GetDeviceNodes(), deviceNodeFromWire), OCIHooks: convertAll(t.GetOciHooks(), ociHookFromWire),
		OwnedFiles: convertAll(t.GetOwnedFiles(), ownedFileFromWire), ImageDigest: t.GetImageDigest(), Volumes: convertAll(t.GetVolumes(), volumeFromWire),
		UserNamespace: userNamespaceFromWire(t.GetUserNamespace()), Platform: t.GetPlatform(),
	}
}

func userNamespaceToWire(ns *drivers.UserNamespace) *berthv1.DriverUserNamespace {
	if ns == nil {
		return nil
	}
	return &berthv1.DriverUserNamespace{Path: ns.Path, HostId: ns.HostID}
}

func userNamespaceFromWire(ns *berthv1.DriverUserNamespace) *drivers.UserNamespace {
	if ns == nil {
		return nil
	}
	return &drivers.UserNamespace{Path: ns.GetPath(), HostID: ns.GetHostId()}
}

func handleToWire(h *drivers.Handle) *berthv1.DriverHandle {
	if h == nil {
		return nil
	}
	return &berthv1.DriverHandle{
		Driver: h.Driver, Version: uint32(max(h.Version, 0)), Pid: uint32(max(h.PID, 0)),
		StartedAt: timestamppb.New(h.StartedAt), State: h.State, ImageDigest: h.ImageDigest, ImageCheck: healthCheckToWire(h.ImageCheck),
		LayerDir: h.LayerDir,
	}
}

func handleFromWire(h *berthv1.DriverHandle) *drivers.Handle {
	if h == nil {
		return nil
	}
	return &drivers.Handle{
		Driver: h.GetDriver(), Version: int(h.GetVersion()), PID: int(h.GetPid()),
		StartedAt: timeFromWire(h.GetStartedAt()), State: h.GetState(),
		ImageDigest: h.GetImageDigest(), ImageCheck: healthCheckFromWire(h.GetImageCheck()), LayerDir: h.GetLayerDir(),
	}
}

func exitToWire(e *drivers.Exit) *berthv1.DriverExit {
	if e == nil {
		return nil
	}
	return &berthv1.DriverExit{
		Code: int32(e.Code), Signal: uint32(max(e.Signal, 0)), OomKilled: e.OOMKilled, At: timestamppb.New(e.At), Err: e.Err,
	}
}

func exitFromWire(e *berthv1.DriverExit) *drivers.Exit {
	return &drivers.Exit{
		Code: int(e.GetCode()), Signal: int(e.GetSignal()), OOMKilled: e.GetOomKilled(), At: timeFromWire(e.GetAt()), Err: e.GetErr(),
	}
}

func statsToWire(s *drivers.Stats) *berthv1.DriverStats {
	return &berthv1.DriverStats{
		Time: timestamppb.New(s.Time), CpuTime: durationpb.New(s.CPUTime), MemoryBytes: s.MemoryBytes, Pids: s.PIDs,
	}
}

func statsFromWire(s *berthv1.DriverStats) *drivers.Stats {
	return &drivers.Stats{
		Time: timeFromWire(s.GetTime()), CPUTime: s.GetCpuTime().AsDuration(), MemoryBytes: s.GetMemoryBytes(), PIDs: s.GetPids(),
	}
}

func sizeToWire(s drivers.TerminalSize) *berthv1.TerminalSize {
	return &berthv1.TerminalSize{Columns: uint32(s.Columns), Rows: uint32(s.Rows)}
}

func sizeFromWire(s *berthv1.TerminalSize) drivers.TerminalSize {
	const limit = 1<<16 - 1
	return drivers.TerminalSize{Columns: uint16(min(s.GetColumns(), limit)), Rows: uint16(min(s.GetRows(), limit))}
}

// timeFromWire converts a timestamp; nil becomes the zero time.
func timeFromWire(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// checkHandle rejects a handle that violates the driver contract.
func checkHandle(h *berthv1.DriverHandle) error {
	switch {
	case h.GetDriver() == "":
		return contractViolation("the handle has no driver name")
	case len(h.GetState()) > maxHandleState:
		return contractViolation("the handle exceeds 64 KiB")
	case h.GetStartedAt() == nil || !h.GetStartedAt().IsValid():
		return contractViolation("the handle has no start time")
	case h.GetPid() > 1<<30:
		return contractViolation("the handle has an invalid pid")
	}
	return nil
}

func checkExit(e *berthv1.DriverExit) error {
	switch {
	case e.GetSignal() > 127:
		return contractViolation("the exit status has an invalid signal")
	case e.GetAt() == nil || !e.GetAt().IsValid():
		return contractViolation("the exit status has no time")
	}
	return nil
}

// contractViolation returns the error for a response that violates the driver contract.
func contractViolation(detail string) error {
	return problem.New(problem.Internal, "", "the plugin's response violates the driver contract: %s", detail).
		WithRemedy("report this to the plugin's author")
}

func bestEffortToWire(b *drivers.BestEffort) *berthv1.DriverBestEffort {
	if b == nil {
		return nil
	}
	return &berthv1.DriverBestEffort{CpuMaxMilli: b.CPUMaxMilli}
}

func bestEffortFromWire(b *berthv1.DriverBestEffort) *drivers.BestEffort {
	if b == nil {
		return nil
	}
	return &drivers.BestEffort{CPUMaxMilli: b.GetCpuMaxMilli()}
}
