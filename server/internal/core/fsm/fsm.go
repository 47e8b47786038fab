// Package fsm applies the Raft log to the state. Each entry (LogEntry) carries one command, in its
// Fact field. The FSM checks the command's preconditions, writes it and returns a Result. It makes
// no other decisions and uses no clock, randomness or map order, so every server reaches the same
// state.
//
// The FSM also tracks the grants on each node (grants.go) and refuses a placement whose cores,
// devices, ports or memory are taken. This check guards against external schedulers. The built-in
// scheduler never proposes such a placement.
//
// Package consensus calls Apply, Snapshot and Restore from one goroutine at a time.
package fsm

import (
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/state"
)

// EntryVersion is the newest log entry format that this FSM reads.
const EntryVersion = sequentialIDVersion

// MaxEntry is the encoded size in bytes at which proposers split an entry. See also SizeLimit.
const MaxEntry = consensus.MaxEntry

// Result is the outcome of an entry.
type Result struct {
	// Revision is the entry's revision, even if it failed.
	Revision uint64
	// Err is a *problem.Error if a precondition failed, in which case nothing was written.
	Err error
	// Refused lists the placements and grant changes of a Plan that were not applied.
	Refused []Refusal
}

// Refusal is a placement or grant change that did not fit.
type Refusal struct {
	AllocID string
	Reason  error // a *problem.Error
}

// FSM applies the log to a store.
type FSM struct {
	store  *state.Store
	grants *grants
	placer rowPlacer
	fatal  func(error)
	// halted is set when this server is too old to apply an entry. Later entries are not applied
	// and no snapshots are taken, so that the server resumes at that entry after an upgrade.
	halted   error
	observer Observer // may be nil
}

// Observer follows the entries that an FSM applies. It cannot affect the state.
type Observer interface {
	// Changed is called for each change of an entry, and then Applied. The store is locked, so they must not block.
	Changed(*state.Change)
	Applied(*state.Tx, *berthv1.LogEntry)
	// Restored is called with the initial state, and whenever a snapshot replaces the state.
	Restored(*state.View)
	// Sync is called from another goroutine before a snapshot is written.
	Sync()
}

// Observe sets the observer. It must be called before Raft starts.
func (f *FSM) Observe(o Observer) {
	f.observer = o
	o.Restored(f.store.View())
}

// New returns an FSM that owns store, which must be empty. fatal is called for an entry that this
// server is too old to read. The server must then stop, or its state would diverge.
func New(store *state.Store, fatal func(error)) *FSM {
	return &FSM{store: store, grants: newGrants(), fatal: fatal}
}

// Apply applies one committed entry and returns a Result.
func (f *FSM) Apply(log *raft.Log) any { return f.apply(log.Index, log.Data) }

// ApplyBatch applies committed entries in order and returns their Results.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	for i, log := range logs {
		if log.Type == raft.LogCommand {
			results[i] = f.apply(log.Index, log.Data)
		}
	}
	return results
}

func (f *FSM) apply(index uint64, data []byte) Result {
	entry, err := Decode(data)
	if err != nil {
		if problem.Is(err, problem.Unsupported) {
			f.halted = fmt.Errorf("applying log entry %d: %w", index, err)
			f.fatal(f.halted)
		}
		return Result{Revision: index, Err: err}
	}
	if f.halted != nil {
		return Result{Revision: index, Err: f.halted}
	}
	result := Result{Revision: index}
	f.store.Update(index, entry.GetTime().AsTime(), func(tx *state.Tx) {
		if f.observer != nil {
			tx.OnChange(f.observer.Changed)
			defer f.observer.Applied(tx, entry)
		}
		a := applier{Tx: tx, grants: f.grants, placer: &f.placer, timestamp: entry.GetTime()}
		result.Err = a.apply(entry)
		result.Refused = a.refused
	})
	return result
}

// Encode marshals an entry for the log. It returns an error if the entry exceeds its SizeLimit.
func Encode(entry *berthv1.LogEntry) ([]byte, error) {
	data, err := proto.Marshal(entry)
	if err != nil {
		return nil, problem.New(problem.Invalid, "", "encoding a log entry: %w", err)
	}
	if limit := SizeLimit(entry); len(data) > limit {
		return nil, problem.New(problem.Exhausted, "", "the change takes %d KiB in the log; the limit is %d KiB",
			(len(data)+1023)>>10, limit>>10).WithRemedy("make the job smaller, or split it")
	}
	return data, nil
}

// Decode decodes an entry. It returns an Unsupported error if a newer server wrote it.
func Decode(data []byte) (*berthv1.LogEntry, error) {
	entry := &berthv1.LogEntry{}
	if err := proto.Unmarshal(data, entry); err != nil {
		return nil, problem.New(problem.Invalid, "", "decoding a log entry of %d bytes: %w", len(data), err)
	}
	if entry.GetVersion() > EntryVersion || (entry.GetFact() == nil && len(entry.ProtoReflect().GetUnknown()) > 0) {
		return nil, problem.New(problem.Unsupported, "", "a newer server wrote this entry (format %d, this server reads %d)",
			entry.GetVersion(), EntryVersion).WithRemedy("upgrade this server")
	}
	if level := entry.GetFeatureLevelRaised().GetLevel(); level > berthv1.FeatureLevel() {
		return nil, problem.New(problem.Unsupported, "", "the cluster is at feature level %d, this server supports %d",
			level, berthv1.FeatureLevel()).WithRemedy("upgrade this server")
	}
	if entry.GetVersion() == 0 || entry.GetFact() == nil {
		return nil, problem.New(problem.Invalid, "", "the log entry has no version or no command")
	}
	return entry, nil
}

// Snapshot captures the current state. It can be written while further entries are applied.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.halted != nil {
		return nil, f.halted
	}
	return snapshot{f.store.View(), f.observer}, nil
}

// Restore replaces the state with a snapshot. On error, the state is unchanged.
func (f *FSM) Restore(r io.ReadCloser) error {
	defer r.Close()
	restored, err := state.Read(r)
	if err != nil {
		return problem.New(problem.Invalid, "snapshot", "%w", err)
	}
	grants := newGrants()
	grants.rebuild(restored.View())
	f.store.Replace(restored)
	f.grants, f.placer = grants, rowPlacer{}
	if f.observer != nil {
		f.observer.Restored(f.store.View())
	}
	return nil
}

type snapshot struct {
	view     *state.View
	observer Observer
}

// Persist writes the snapshot to the sink.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if s.observer != nil {
		s.observer.Sync()
	}
	if err := s.view.Write(sink); err != nil {
		_ = sink.Cancel() // report the first error
		return err
	}
	return sink.Close()
}

// Release does nothing, because views are garbage collected.
func (s snapshot) Release() {}

// applier applies one entry.
type applier struct {
	*state.Tx
	grants    *grants
	placer    *rowPlacer
	timestamp *timestamppb.Timestamp // time of the entry, shared by all objects that it writes
	refused   []Refusal
	reserved  map[string]*berthv1.Reservation // by node; nil until first needed
	// resizedNodes holds the nodes whose volumes in the local pool have changed; see deductVolumes.
	resizedNodes map[string]bool
}

func (a *applier) apply(entry *berthv1.LogEntry) error {
	switch f := entry.GetFact().(type) {
	case *berthv1.LogEntry_ClusterCreated:
		return a.createCluster(f.ClusterCreated)
	case *berthv1.LogEntry_FeatureLevelRaised:
		a.raiseFeatureLevel(f.FeatureLevelRaised)
		return nil
	case *berthv1.LogEntry_ServerRosterSet:
		a.PutServerRoster(f.ServerRosterSet)
		return nil
	case *berthv1.LogEntry_JobRegistered:
		return a.registerJob(f.JobRegistered)
	case *berthv1.LogEntry_JobStopped:
		return a.applyJobStop(f.JobStopped)
	case *berthv1.LogEntry_JobIdleChanged:
		return a.changeJobIdle(f.JobIdleChanged)
	case *berthv1.LogEntry_GroupScaled:
		return a.scaleGroup(f.GroupScaled)
	case *berthv1.LogEntry_TimeShareChanged:
		return a.changeTimeShare(f.TimeShareChanged)
	case *berthv1.LogEntry_AllocsReported:
		return a.applyReports(f.AllocsReported)
	case *berthv1.LogEntry_Plan:
		return a.applyPlan(f.Plan)
	case *berthv1.LogEntry_EvaluationsCreated:
		return a.createEvaluations(f.EvaluationsCreated)
	case *berthv1.LogEntry_NamespaceSet:
		return a.setNamespace(f.NamespaceSet)
	case *berthv1.LogEntry_DefaultQuotaSet:
		return a.setDefaultQuota(f.DefaultQuotaSet)
	case *berthv1.LogEntry_NamespaceDeleted:
		return a.deleteNamespace(f.NamespaceDeleted)
	case *berthv1.LogEntry_SchedulerConfigSet:
		a.PutSchedulerConfig(cloneWith(f.SchedulerConfigSet, func(c *berthv1.SchedulerConfig) { c.ModifyRevision = a.Revision() }))
		return nil
	case *berthv1.LogEntry_ReservationSet:
		return a.createReservation(f.ReservationSet)
	case *berthv1.LogEntry_ReservationAdvanced:
		return a.advanceReservation(f.ReservationAdvanced)
	case *berthv1.LogEntry_ReservationDeleted:
		return a.deleteReservation(f.ReservationDeleted)
	case *berthv1.LogEntry_Collected:
		a.collect(f.Collected)
		return nil
	case *berthv1.LogEntry_DeploymentChanged:
		return a.applyDeploymentAction(f.DeploymentChanged)
	case *berthv1.LogEntry_AllocHealthSet:
		return a.setAllocHealth(f.AllocHealthSet)
	case *berthv1.LogEntry_ScheduleRun:
		return a.scheduleRun(f.ScheduleRun)
	case *berthv1.LogEntry_VolumeChanged:
		return a.changeVolume(f.VolumeChanged)
	case *berthv1.LogEntry_PoolVolumeChanged:
		return a.changePoolVolume(f.PoolVolumeChanged)
	case *berthv1.LogEntry_GangsDropped:
		a.dropGangs(f.GangsDropped)
		return nil
	}
	return a.applyNodes(entry)
}

func (a *applier) applyNodes(entry *berthv1.LogEntry) error {
	switch f := entry.GetFact().(type) {
	case *berthv1.LogEntry_NodeRegistered:
		return a.registerAgent(f.NodeRegistered)
	case *berthv1.LogEntry_NodesChanged:
		return a.changeNodes(f.NodesChanged)
	case *berthv1.LogEntry_NodePlacesSet:
		a.setNodePlaces(f.NodePlacesSet)
		return nil
	}
	return a.applySecurity(entry)
}

// raiseFeatureLevel enables a level, and converts the objects whose form it changes.
func (a *applier) raiseFeatureLevel(f *berthv1.FeatureLevelRaised) {
	a.adoptConductors(f.GetLevel())
	a.SetFeatureLevel(f.GetLevel())
	a.adoptVolumes()
	a.adoptGPUs()
	for node := range a.Nodes("") {
		a.grants.followStatus(node, a.FeatureLevel())
	}
}

// applySecurity applies the entries for credentials, keys, variables, images, machines and resources.
func (a *applier) applySecurity(entry *berthv1.LogEntry) error {
	switch f := entry.GetFact().(type) {
	case *berthv1.LogEntry_ProjectChanged:
		return a.changeProject(f.ProjectChanged)
	case *berthv1.LogEntry_ProjectCreated:
		return a.createProject(f.ProjectCreated)
	case *berthv1.LogEntry_AccessChanged:
		return a.changeAccess(f.AccessChanged)
	case *berthv1.LogEntry_UserChanged:
		return a.changeUser(f.UserChanged)
	case *berthv1.LogEntry_CredentialsConfirmed:
		a.confirmCredentials(f.CredentialsConfirmed)
		return nil
	case *berthv1.LogEntry_TrustChanged:
		return a.changeTrust(f.TrustChanged)
	case *berthv1.LogEntry_MachineChanged:
		return a.changeMachine(f.MachineChanged)
	case *berthv1.LogEntry_ResourceChanged:
		return a.changeResource(f.ResourceChanged)
	case *berthv1.LogEntry_ResourcesChanged:
		return a.changeResources(f.ResourcesChanged)
	case *berthv1.LogEntry_ImageRegistered:
		return a.registerImage(f.ImageRegistered)
	case *berthv1.LogEntry_ImageDeleted:
		a.deleteImage(f.ImageDeleted)
		return nil
	case *berthv1.LogEntry_RegistryChanged:
		return a.changeRegistry(f.RegistryChanged)
	case *berthv1.LogEntry_KeyringSet:
		return a.setKeyring(f.KeyringSet)
	case *berthv1.LogEntry_VariableSet:
		return a.setVariable(f.VariableSet)
	case *berthv1.LogEntry_VariableReencrypted:
		return a.reencryptVariable(f.VariableReencrypted)
	case *berthv1.LogEntry_VariableDeleted:
		return a.deleteVariable(f.VariableDeleted)
	case *berthv1.LogEntry_HistoryNote: // only for the observer
		return nil
	}
	return problem.New(problem.Invalid, "", "unknown type of log entry")
}

// cloneWith returns a copy of an immutable stored message with some fields set.
func cloneWith[T proto.Message](m T, set func(T)) T {
	c := proto.Clone(m).(T)
	set(c)
	return c
}

// NewEntry returns an entry with the given proposal time. set fills in its command.
func NewEntry(at time.Time, set func(*berthv1.LogEntry)) *berthv1.LogEntry {
	entry := &berthv1.LogEntry{Time: timestamp(at)}
	set(entry)
	entry.Version = versionOf(entry)
	return entry
}
