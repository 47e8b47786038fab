package jobspec

import (
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// configRules holds the rules for a driver's config that its schema cannot express. Every
// field is optional.
type configRules struct {
	// check validates a task at path.
	check func(c *checker, job *berthv1.Job, t *berthv1.Task, path string)
	// defaults applies the driver's defaults where they differ from the schema defaults.
	defaults func(g *berthv1.Group, t *berthv1.Task)
	// warnings describes the task's settings that the driver ignores.
	warnings func(t *berthv1.Task) []string
	// expand adds implicit blocks to a decoded config before two configs are compared.
	expand func(config proto.Message)
	// obstacle returns why a change of live fields cannot be applied to a running task, or "".
	// ports reports whether the group has ports.
	obstacle func(before, after decodedTask, ports bool) string
	// live, if set, replaces the schema-based comparison in Live.
	live func(before, after proto.Message) (changes []string, obstacle string)
	// ownKillSignal is set if the driver chooses the signal when kill_signal is unset.
	ownKillSignal bool
	// volumeRemedy is the remedy for a driver that cannot mount volumes.
	volumeRemedy string
	// noTaskDirs marks a driver whose tasks cannot read /local, /alloc and /secrets.
	noTaskDirs bool
}

// decodedTask is a task with its config decoded into the driver's message.
type decodedTask struct {
	task   *berthv1.Task
	config proto.Message
}

// driverRules maps driver names to their rules.
var driverRules = map[string]configRules{
	"container": {check: (*checker).container, warnings: commandWarnings, ownKillSignal: true},
	"exec":      {check: (*checker).exec, warnings: commandWarnings},
	"metal":     {check: (*checker).metal, defaults: metalDefaults, live: metalLive, volumeRemedy: "mount the storage in the installed operating system", noTaskDirs: true},
	"qemu":      {check: (*checker).vm, expand: expandVM, obstacle: vmObstacle, defaults: vmDefaults, warnings: vmWarnings, noTaskDirs: true},
}
