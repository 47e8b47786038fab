// Package slurm is the hook that mounts a Slurm job's script, environment and commands in its task, and
// relays those commands' calls to the servers.
package slurm

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/workload/ranks"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Hook sets up Slurm jobs.
type Hook struct {
	hook.SetupOnly
	Ranks ranks.Hook
	// API returns the connection of the agent's session.
	API func() (grpc.ClientConnInterface, error)
}

// Name implements hook.Hook.
func (Hook) Name() string { return "slurm" }

func applies(t *hook.Task) bool { return t.Job.GetSlurm() != nil && unixuser.Applies(t.Job, t.Spec) }

// dirOf returns the source of stepd.Dir. Only the task can reach it, and cannot change it.
func dirOf(t *hook.Task) string { return filepath.Join(t.StateDir, t.Spec.GetName()) }

// Setup writes the job's files.
func (h Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	if !applies(t) {
		return hook.Result{}, nil
	}
	job := t.Job.GetSlurm()
	if job.GetSecrets().GetEncrypted() != nil {
		return hook.Result{}, problem.New(problem.Invalid, "", "the server could not decrypt the job's script").WithRemedy("see berth operator keyring status")
	}
	roster := &berthv1.GangRoster{Size: 1, Members: []*berthv1.GangMember{{NodeName: t.Node.GetName(), Address: ownAddress(t)}}}
	if t.Job.GetGang() {
		var err error
		if roster, err = h.Ranks.Roster(ctx, t); err != nil {
			return hook.Result{}, hook.Transient(err)
		}
	}
	binary, err := commands()
	if err != nil {
		return hook.Result{}, err
	}
	options := proto.CloneOf(job.GetOptions())
	options.Array = nil
	info, infoErr := proto.Marshal(&berthv1.SlurmJob{
		Id: job.GetId(), Options: options, CpusPerNode: job.GetCpusPerNode(), Secrets: &berthv1.SlurmSecrets{Key: job.GetSecrets().GetKey()},
	})
	nodes, nodesErr := proto.Marshal(roster)
	files := map[string][]byte{slurm.JobFile: info, slurm.NodesFile: nodes, stepd.LaunchFile: launchOf(t, roster).Encode(), stepd.ScriptFile: job.GetSecrets().GetScript()}
	r := hook.Result{Mounts: []drivers.Mount{
		{Source: binary, Destination: stepd.Binary, ReadOnly: true}, {Source: dirOf(t), Destination: stepd.Dir, ReadOnly: true},
	}}
	if hosts := nameNodes(t, roster, &r); hosts != nil {
		files[hostsFile] = hosts
	}
	if err := errors.Join(infoErr, nodesErr, write(dirOf(t), files)); err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	return r, hook.Transient(h.serve(t))
}

// commands returns the program that runs the Slurm commands in a task. berthd has them too, but starts more slowly.
// PATH is not searched, because a berth there may be a script or another version.
func commands() (string, error) {
	if path, ok := program.Client.Sibling(); ok {
		return filepath.EvalSymlinks(path)
	}
	return os.Executable()
}

// Recover serves the API again.
func (h Hook) Recover(_ context.Context, t *hook.Task) error {
	if !applies(t) {
		return nil
	}
	return h.serve(t)
}

// Teardown deletes the job's secrets.
func (Hook) Teardown(_ context.Context, a *hook.Alloc) error { return os.RemoveAll(a.StateDir) }

// launchOf describes what the task runs.
func launchOf(t *hook.Task, roster *berthv1.GangRoster) *stepd.Launch {
	job, nodes := t.Job.GetSlurm(), slurm.NodeNames(roster)
	o, secrets := job.GetOptions(), job.GetSecrets()
	l := &stepd.Launch{Dir: "/", Umask: int(o.GetUmask()), Image: t.Spec.IsContainer(), Stack: slurm.EnvOf(secrets.GetEnvironment())[stepd.StackVariable]}
	if t.Group.GetName() == slurm.NodeGroup {
		l.Command = []string{stepd.Binary, "slurm", "serve-steps"}
		return l
	}
	position, restarts := job.GetElement()+t.Assigned.GetIndex(), slurm.Restarts(t.Assigned)
	env := slurm.JobEnv(t.Job, position, nodes)
	if env[stepd.JobVariable] = "1"; restarts > 0 {
		env.Set("SLURM_RESTART_COUNT", restarts)
	}
	l.Command = append([]string{stepd.Dir + "/" + stepd.ScriptFile}, secrets.GetArgs()...)
	if l.Attached = o.GetInteractive(); l.Attached {
		switch l.Command = secrets.GetArgs(); {
		case l.Command[0] == stepd.BinDir+"/salloc" && len(l.Command) > 1: // its command is not a step
			l.Command = l.Command[1:]
		case l.Command[0] != stepd.BinDir+"/srun":
			maps.Copy(env, slurm.Step{Nodes: nodes[:1], Counts: []uint32{1}}.TaskEnv(0, 0))
		}
	}
	fields := slurm.FileFields{
		JobID: job.GetId() + uint64(position), ArrayID: job.GetId(), ArrayTask: slurm.NoArrayTask,
		Name: o.GetName(), User: t.Job.GetUnixUser().GetName(), Node: nodes[0],
	}
	l.JobID, l.Node = strconv.FormatUint(fields.JobID, 10), nodes[0]
	if len(o.GetArray()) > 0 {
		fields.ArrayTask = o.GetArray()[position]
	}
	l.Env, l.JobEnv, l.Dir, l.Append = secrets.GetEnvironment(), env.List(), o.GetWorkDir(), o.GetAppend() || restarts > 0
	l.Input, l.Output, l.Error = fields.Path(l.Dir, o.GetInput()), fields.Path(l.Dir, o.GetOutput()), fields.Path(l.Dir, o.GetError())
	if l.Login = o.GetLoginEnvironment(); l.Image {
		applyContainerOptions(l)
	}
	if o.GetSignal() != "" {
		l.Signal, _ = drivers.ParseSignal(o.GetSignal()) // the servers have checked it
	}
	if l.SignalTarget = stepd.ToSteps; o.GetSignalScript() {
		l.SignalTarget = stepd.ToScript
	}
	return l
}

// applyContainerOptions sets the directory in the container, and lets the named variables override the image's.
func applyContainerOptions(l *stepd.Launch) {
	env := slurm.EnvOf(l.Env)
	if dir := env[slurm.ContainerDirVariable]; dir != "" {
		l.Dir, l.JobEnv = dir, slices.Insert(l.JobEnv, 0, "PWD="+dir) // a shell keeps the submitter's PWD if that is the mount's source
	}
	for name := range strings.SplitSeq(env[slurm.ContainerEnvVariable], ",") {
		if value, ok := env[name]; ok {
			l.JobEnv = slices.Insert(l.JobEnv, 0, name+"="+value)
		}
	}
}

// write replaces dir with the files and the links to the commands. They need not survive a reboot.
func write(dir string, files map[string][]byte) error {
	bin := filepath.Join(dir, filepath.Base(stepd.BinDir))
	const mode fs.FileMode = 0o755
	// Chmod overrides the umask.
	errs := []error{os.RemoveAll(dir), os.MkdirAll(bin, mode), os.Chmod(dir, mode), os.Chmod(bin, mode)}
	errs = append(errs, os.Symlink(stepd.Chdir, filepath.Join(bin, stepd.Name)))
	for _, name := range slurm.Commands {
		errs = append(errs, os.Symlink(stepd.Binary, filepath.Join(bin, name)))
	}
	for name, data := range files {
		file := filepath.Join(dir, name)
		errs = append(errs, os.WriteFile(file, data, mode), os.Chmod(file, mode))
	}
	return errors.Join(errs...)
}
