package berthv1

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// driverTraits describes a driver to the servers and the job parser, which do not run drivers.
// Generic code uses the Task methods in this file and never compares driver names. Implementations
// embed defaultTraits and are pure functions of the task.
type driverTraits interface {
	// newConfig returns an empty config message, or nil if the config is free-form. Fields
	// with the spec option "live" can change while the task runs.
	newConfig() proto.Message
	reservedMemoryMiB(t *Task, requested uint64) uint64
	constraints(t *Task) []*Constraint
	forwardsPorts(t *Task) bool
	disks(t *Task) []PersistentDisk
	images(t *Task) []ImageRef
	migratesLive() bool
	restartsInPlace() bool
	usesVFIO() bool
	hasVirtualCPUs() bool
	canStop() bool
}

// knownDrivers lists the built-in drivers. Any other driver has defaultTraits.
var knownDrivers = map[string]driverTraits{
	"container": containerTraits{},
	"exec":      execTraits{},
	"metal":     metalTraits{},
	"mock":      mockTraits{},
	"qemu":      qemuTraits{},
}

type defaultTraits struct{}

func (defaultTraits) newConfig() proto.Message                           { return nil }
func (defaultTraits) reservedMemoryMiB(_ *Task, requested uint64) uint64 { return requested }
func (defaultTraits) constraints(*Task) []*Constraint                    { return nil }
func (defaultTraits) forwardsPorts(*Task) bool                           { return false }
func (defaultTraits) disks(*Task) []PersistentDisk                       { return nil }
func (defaultTraits) images(*Task) []ImageRef                            { return nil }
func (defaultTraits) migratesLive() bool                                 { return false }
func (defaultTraits) restartsInPlace() bool                              { return false }
func (defaultTraits) usesVFIO() bool                                     { return false }
func (defaultTraits) hasVirtualCPUs() bool                               { return false }

type execTraits struct{ defaultTraits }

func (execTraits) newConfig() proto.Message { return &ExecConfig{} }

type mockTraits struct{ defaultTraits }

func (mockTraits) newConfig() proto.Message { return &MockConfig{} }

func traitsOf(driver string) driverTraits {
	if traits, ok := knownDrivers[driver]; ok {
		return traits
	}
	return defaultTraits{}
}

func (x *Task) traits() driverTraits { return traitsOf(x.GetDriver()) }

// KnownDrivers returns the sorted names of the drivers whose config schema is built in.
func KnownDrivers() []string { return slices.Sorted(maps.Keys(knownDrivers)) }

// NewDriverConfig returns an empty config message for a driver, or nil if its schema is unknown.
func NewDriverConfig(driver string) proto.Message { return traitsOf(driver).newConfig() }

// defaultMemoryMiB is the memory of a task that requests none.
const defaultMemoryMiB = 64

// ReservedMemoryMiB returns the memory reserved on the node for the task, including the
// driver's overhead.
func (x *Task) ReservedMemoryMiB() uint64 {
	memory := x.GetResources().GetMemoryMib()
	if memory == 0 {
		memory = defaultMemoryMiB
	}
	return x.traits().reservedMemoryMiB(x, memory)
}

// ImpliedConstraints returns the constraints that follow from the task's config.
func (x *Task) ImpliedConstraints() []*Constraint { return x.traits().constraints(x) }

// ForwardsPorts reports whether the driver itself maps the group's ports into the task.
func (x *Task) ForwardsPorts() bool { return x.traits().forwardsPorts(x) }

// HasPersistentDisks reports whether the driver keeps disks for the task that hold user data.
func (x *Task) HasPersistentDisks() bool { return len(x.traits().disks(x)) > 0 }

// HasPersistentDisks reports whether any task of the group has persistent disks.
func (g *Group) HasPersistentDisks() bool {
	return slices.ContainsFunc(g.GetTasks(), (*Task).HasPersistentDisks)
}

// MigratesLive reports whether the driver can move a running task to another node.
func (x *Task) MigratesLive() bool { return x.traits().migratesLive() }

// RestartsInPlace reports whether a config change restarts the task within its allocation
// instead of replacing the allocation.
func (x *Task) RestartsInPlace() bool { return x.IsInjected() || x.traits().restartsInPlace() }

// NeedsRestart reports whether a task that restarts in place differs from another version of
// itself in config or environment or, if it is injected, in any of its RestartFields.
func (x *Task) NeedsRestart(other *Task) bool {
	if x.IsInjected() {
		return !proto.Equal(x.RestartFields(), other.RestartFields())
	}
	return x.RestartsInPlace() && !(proto.Equal(x.GetConfig(), other.GetConfig()) && maps.Equal(x.GetEnv(), other.GetEnv()))
}

// UsesVFIO reports whether the driver takes its devices through VFIO.
func (x *Task) UsesVFIO() bool { return x.traits().usesVFIO() }

func (qemuTraits) usesVFIO() bool { return true }

// HasVirtualCPUs reports whether a node pool's vm_cpu_ratio applies to the task.
func (x *Task) HasVirtualCPUs() bool { return x.traits().hasVirtualCPUs() }

func (qemuTraits) hasVirtualCPUs() bool { return true }

// ImageRef is a config value that may name an image in the cluster's image store.
type ImageRef struct {
	// Field is the path within the task, such as "config.disks[0].image".
	Field string
	// Value points into the task's config. Clone the task before changing it.
	Value *structpb.Value
	// SetsArch is true if the image's architecture determines where the task can run.
	SetsArch bool
}

// ImageRefs returns the config values that may name images in the cluster's image store.
func (x *Task) ImageRefs() []ImageRef { return x.traits().images(x) }
