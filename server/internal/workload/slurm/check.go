package slurm

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxCount limits every number of nodes, tasks, CPUs and GPUs, so that the product of two has 32 bits.
	maxCount = 65_535
	maxMiB   = 1 << 40
	// maxSecrets limits the script, its arguments and its environment together, and maxOptions the rest, in bytes.
	maxSecrets = 512 << 10
	maxOptions = 128 << 10
	maxText    = 4096
	maxLead    = time.Hour
)

// check refuses what no Slurm command would send.
func check(o *berthv1.SlurmOptions, secrets *berthv1.SlurmSecrets) error {
	invalid := func(field, format string, args ...any) error {
		return problem.New(problem.Invalid, field, format, args...)
	}
	hasNUL := func(text string) bool { return strings.Contains(text, "\x00") }
	unprintable := func(text string) bool { return len(text) > maxText || strings.ContainsFunc(text, unicode.IsControl) }
	array := o.GetArray()
	switch {
	case proto.Size(secrets) > maxSecrets:
		return problem.New(problem.Invalid, "script", "the script and its environment exceed %d KiB", maxSecrets>>10).
			WithRemedy("move data out of the script, or pass fewer variables with --export")
	case proto.Size(o) > maxOptions:
		return invalid("options", "the options exceed %d KiB", maxOptions>>10)
	case o.GetInteractive() && (len(secrets.GetArgs()) == 0 || len(array) > 0):
		return invalid("secrets.args", "srun needs a command, and cannot run an array")
	case !o.GetInteractive() && len(secrets.GetScript()) == 0:
		return invalid("script", "the script is empty")
	case slices.ContainsFunc(slices.Concat(secrets.GetArgs(), secrets.GetEnvironment()), hasNUL):
		return invalid("secrets", "an argument or a variable contains a NUL byte")
	case slices.ContainsFunc([]string{o.GetName(), o.GetComment(), o.GetWorkDir(), o.GetSubmitDir(), o.GetSubmitHost(), o.GetInput(), o.GetOutput(), o.GetError(), o.GetGpuModel()}, unprintable):
		return invalid("options", "the name, the comment or a path has a control character or more than %d bytes", maxText)
	case !path.IsAbs(o.GetWorkDir()):
		return invalid("--chdir", "%q is not an absolute path", o.GetWorkDir())
	case max(o.GetNodes(), o.GetTasks(), o.GetTasksPerNode(), o.GetCpusPerTask(), o.GetCpusPerGpu(), o.GetMinCpus(), o.GetGpus(), o.GetGpusPerNode(), o.GetGpusPerTask(), o.GetTasksPerGpu()) > maxCount:
		return invalid("options", "a number of nodes, tasks, CPUs or GPUs exceeds %d", maxCount)
	case max(o.GetMemoryMib(), o.GetMemoryPerCpuMib(), o.GetMemoryPerGpuMib(), o.GetTmpMib()) > maxMiB:
		return invalid("options", "a size is too large")
	case len(array) > slurm.MaxArray || !slices.IsSorted(array) || len(slices.Compact(slices.Clone(array))) != len(array):
		return invalid("--array", "an array has at most %d distinct task IDs, in ascending order", slurm.MaxArray)
	case o.GetSignalLead().AsDuration() > maxLead:
		return invalid("--signal", "the signal can be sent at most %.0f seconds before the time limit", maxLead.Seconds())
	case o.GetSignal() != "" && unix.SignalNum(o.GetSignal()) == 0:
		return invalid("--signal", "unknown signal %.40q", o.GetSignal())
	}
	return checkSchedule(o)
}

// checkSchedule refuses invalid options about when and where a job starts.
func checkSchedule(o *berthv1.SlurmOptions) error {
	switch {
	case o.GetBegin() != nil && !o.GetBegin().IsValid():
		return problem.New(problem.Invalid, "--begin", "the time is out of range")
	case max(o.GetSwitches(), o.GetSegment()) > maxCount || o.GetSwitchesWait().AsDuration() < 0:
		return problem.New(problem.Invalid, "options", "the number of switches, their wait or the segment is out of range")
	}
	return nil
}

// checkContainer refuses a container that cannot have its image or its mounts.
func checkContainer(o *berthv1.SlurmOptions, user *berthv1.UnixUser) error {
	switch image, mounts := o.GetContainerImage(), len(o.GetContainerMounts()); {
	case slurm.IsImageFile(image) && !unixuser.Within(user.GetSharedDirectories(), path.Clean(image)):
		return problem.New(problem.Invalid, "--container-image", "%.200q is not in a shared directory", image).
			WithRemedy("move the file below %s", strings.Join(user.GetSharedDirectories(), " or "))
	case mounts > 0 && image == "":
		return problem.New(problem.Invalid, "--container-mounts", "the option needs --container-image")
	case mounts > unixuser.MaxDirectories:
		return problem.New(problem.Invalid, "--container-mounts", "a container has at most %d mounts", unixuser.MaxDirectories)
	}
	if _, err := slurm.CheckMounts(o.GetContainerMounts(), user.GetSharedDirectories()); err != nil {
		return problem.New(problem.Invalid, "--container-mounts", "%w", err)
	}
	return nil
}

// checkPaths refuses a job that would not find its directory, or whose output would be lost. srun continues
// in /tmp instead, as in Slurm.
func checkPaths(o *berthv1.SlurmOptions, user *berthv1.UnixUser, pool string) error {
	dirs := user.GetSharedDirectories()
	for _, file := range []string{o.GetWorkDir(), o.GetOutput(), o.GetError()} {
		if file = path.Clean(file); !o.GetInteractive() && path.IsAbs(file) && file != "/dev/null" && !unixuser.Within(dirs, file) {
			return problem.New(problem.Invalid, "", "%s is not in a directory that partition %q shares with its nodes", file, pool).
				WithRemedy("use a path below %s", cmp.Or(strings.Join(dirs, " or "), "your home directory"))
		}
	}
	return nil
}
