package interactive

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"math"
	"path"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	defaultIdleTimeout = 2 * time.Hour
	// taskName also names the group.
	taskName = "main"
	workDir  = tasktool.TaskDir + "/" + tasktool.WorkDir
)

// options describe a session to create.
type options struct {
	gpus                   float64
	cpus, memory, disk     string
	image, login, pool     string
	volumes, env, download []string
	timeLimit, idleTimeout time.Duration
	upload, detach         bool
	name                   string

	command []string
	// prefix starts the generated name of an ephemeral session.
	prefix   string
	terminal bool
	// describes is set if the command line has settings that an existing session would ignore.
	describes bool
}

func (o *options) register(flags *pflag.FlagSet) {
	flags.Float64Var(&o.gpus, "gpus", 0, "`number` of GPUs, or a share of one such as 0.5")
	flags.StringVar(&o.cpus, "cpus", "1", "`number` of CPUs")
	flags.StringVar(&o.memory, "memory", "4GiB", "memory `size`")
	flags.StringVar(&o.disk, "disk", "10GiB", "`size` of the files outside volumes")
	flags.StringVar(&o.image, "image", "", "container `image` (default: none; the node's programs are used)")
	flags.StringVar(&o.login, "auth-variable", "", "`path` of the variable with the username and password for the image's registry")
	flags.StringArrayVar(&o.volumes, "volume", nil, "mount a volume, as `NAME:/PATH` or NAME:/PATH:ro; repeatable")
	flags.StringArrayVar(&o.env, "env", nil, "set an environment variable, as `NAME=value`; repeatable")
	flags.StringVar(&o.pool, "node-pool", "", "node `pool` to run in")
	flags.DurationVar(&o.timeLimit, "time", 0, "stop after this `duration`; a short limit can shorten the wait (default: no limit)")
	flags.BoolVar(&o.upload, "upload", false, "copy the working directory to "+workDir+", without .git and the files that .gitignore excludes")
}

// job returns the job of a new session. isShared reports whether a volume takes several writers.
func (o *options) job(namespace string, isShared func(volume string) bool) (*berthv1.Job, error) {
	id := strings.ToLower(rand.Text()[:8])
	task, err := o.task()
	if err != nil {
		return nil, err
	}
	group := &berthv1.Group{
		Name: taskName, Tasks: []*berthv1.Task{task},
		Restart: &berthv1.RestartPolicy{Attempts: new(uint32(0))}, Reschedule: &berthv1.ReschedulePolicy{Attempts: new(uint32(0))},
	}
	if group.DiskMib, err = quantity("-disk", o.disk, berthv1.Unit_UNIT_MIB); err != nil {
		return nil, err
	}
	for i, text := range o.volumes {
		name, destination, _ := strings.Cut(text, ":")
		destination, readOnly := strings.CutSuffix(destination, ":ro")
		if name == "" || !path.IsAbs(destination) || strings.Contains(destination, ":") {
			return nil, problem.New(problem.Invalid, "-volume", "invalid value %q", text).WithRemedy("use NAME:/PATH or NAME:/PATH:ro")
		}
		request := &berthv1.VolumeRequest{Name: fmt.Sprint("volume-", i), Source: name}
		if readOnly {
			request.Access = "read-only"
		} else if isShared(name) {
			request.Access = "shared"
		}
		group.Volumes = append(group.Volumes, request)
		task.VolumeMounts = append(task.VolumeMounts, &berthv1.VolumeMount{Volume: request.GetName(), Destination: destination})
	}
	job := &berthv1.Job{
		Namespace: namespace, Name: cmp.Or(o.name, o.prefix+"-"+id), Type: berthv1.Job_batch, NodePool: o.pool, Groups: []*berthv1.Group{group},
		Session: &berthv1.InteractiveSession{IdleTimeout: durationpb.New(o.idleTimeout), Ephemeral: o.name == ""},
		Meta:    map[string]string{"session": id}, // a finished job runs again only if its spec differs
	}
	if o.timeLimit != 0 {
		job.MaxRunTime = durationpb.New(o.timeLimit)
	}
	return job, nil
}

func (o *options) task() (*berthv1.Task, error) {
	resources, err := o.resources()
	if err != nil {
		return nil, err
	}
	// Python would otherwise hold back its output to a pipe.
	task := &berthv1.Task{Name: taskName, Driver: "exec", Resources: resources, Env: map[string]string{"PYTHONUNBUFFERED": "1"}}
	for _, pair := range o.env {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return nil, problem.New(problem.Invalid, "-env", "expected NAME=value, got %q", pair)
		}
		task.Env[name] = literal(value)
	}
	config := map[string]any{"command": tasktool.DefaultShell}
	if len(o.command) > 0 {
		var args []any
		for _, arg := range o.command[1:] {
			args = append(args, literal(arg))
		}
		config["command"], config["args"] = literal(o.command[0]), args
	}
	if o.image != "" {
		task.Driver, config["image"] = "container", o.image
	}
	if o.login != "" {
		config["auth_variable"] = o.login
	}
	if o.upload || o.image == "" {
		config["work_dir"] = workDir
	}
	if task.Config, err = structpb.NewStruct(config); err != nil {
		return nil, problem.New(problem.Invalid, "COMMAND", "%w", err)
	}
	return task, nil
}

func (o *options) resources() (*berthv1.Resources, error) {
	cpu, err := quantity("-cpus", o.cpus, berthv1.Unit_UNIT_MILLI)
	if err != nil {
		return nil, err
	}
	r := &berthv1.Resources{CpuMilli: uint32(cpu)}
	if r.MemoryMib, err = quantity("-memory", o.memory, berthv1.Unit_UNIT_MIB); err != nil {
		return nil, err
	}
	switch gpus := o.gpus; {
	case gpus == 0:
	case gpus >= 0.001 && gpus < 1:
		r.Devices = []*berthv1.DeviceAsk{{Kind: "gpu", ShareMilli: uint32(math.Round(gpus * 1000))}}
	case gpus >= 1 && gpus <= math.MaxUint16 && gpus == math.Trunc(gpus):
		r.Devices = []*berthv1.DeviceAsk{{Kind: "gpu", Count: uint32(gpus)}}
	default:
		return nil, problem.New(problem.Invalid, "-gpus", "invalid number %v", gpus).WithRemedy("use a whole number, or a share below 1")
	}
	return r, nil
}

func quantity(flag, text string, unit berthv1.Unit) (uint64, error) {
	n, err := jobspec.Quantity(text, unit)
	if err != nil {
		return 0, problem.New(problem.Invalid, flag, "%w", err)
	} else if n == 0 || n > math.MaxUint32 {
		return 0, problem.New(problem.Invalid, flag, "%q is out of range", text)
	}
	return n, nil
}

// literal keeps the agent from expanding ${...}, which the user means for the command's own shell.
func literal(text string) string { return strings.ReplaceAll(text, "${", "$${") }
