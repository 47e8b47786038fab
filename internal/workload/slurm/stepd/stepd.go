// Package stepd is the first process of a Slurm job's task. It runs as the job's user, opens the output
// files with that user's rights, starts the script and routes signals.
//
// It is a part of berth-shim, so it must import little.
package stepd

import (
	"os"
	"strings"
)

// Paths in a task.
const (
	// Binary is the program that runs the Slurm commands.
	Binary = "/berth/berth"
	// Dir holds the job's files, and BinDir has the links to its programs.
	Dir    = "/berth/slurm"
	BinDir = Dir + "/bin"
	// Program is the task's command. With the argument Attach it runs the command of srun, and with Signal,
	// a target and a number it sends a signal.
	Program = BinDir + "/" + Name
	// Chdir is this program in every task that runs as its submitter. Under that name it changes to the directory
	// in its first argument, and executes the others.
	Chdir = "/berth/chdir"
	// RunDir holds the process IDs of the script and the steps.
	RunDir = "/local/.slurm"
)

// Name is the base name of Program, and the others are its subcommands.
const (
	Name   = "berth-stepd"
	Attach = "attach"
	Signal = "signal"
	// SaveEnv writes its environment to the file that its argument names.
	SaveEnv = "save-env"
)

// The files in Dir.
const (
	LaunchFile = "launch"
	ScriptFile = "script"
	// CauseFile has the cause of a stop other than a cancellation. The agent writes it before the signal.
	CauseFile = "cause"
)

// The targets of a signal.
const (
	ToScript = "script"
	ToSteps  = "steps"
	ToAll    = "all"
)

// WarningSignal makes Program send Launch.Signal. It is the job's checkpoint signal, because the user's
// may be the one that stops the task.
const WarningSignal = "SIGXCPU"

// JobVariable is set in a job, and GPUVariable holds the CUDA_VISIBLE_DEVICES of its node.
const (
	JobVariable = "BERTH_SLURM_JOB"
	GPUVariable = "BERTH_SLURM_GPUS"
)

// StackVariable holds the submitter's limit of the stack size, in bytes.
const StackVariable = "SLURM_RLIMIT_STACK"

// LookPath returns the executable for a command, which is the command itself if it has a slash or is not
// found. Like Slurm, it also searches the working directory dir.
func LookPath(command, path, dir string) string {
	if strings.Contains(command, "/") {
		return command
	}
	for _, entry := range append(strings.Split(path, ":"), dir) {
		if !strings.HasPrefix(entry, "/") {
			entry = dir + "/" + entry
		}
		if info, err := os.Stat(entry + "/" + command); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return entry + "/" + command
		}
	}
	return command
}

// OpenOutput opens an output file, and creates its directory if necessary.
func OpenOutput(path string, appends bool) (*os.File, error) {
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if !appends {
		flags |= os.O_TRUNC
	}
	f, err := os.OpenFile(path, flags, 0o666)
	if dir := path[:max(strings.LastIndexByte(path, '/'), 0)]; os.IsNotExist(err) && os.MkdirAll(dir, 0o777) == nil {
		return os.OpenFile(path, flags, 0o666)
	}
	return f, err
}
