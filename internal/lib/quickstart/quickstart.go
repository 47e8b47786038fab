// Package quickstart postpones the first garbage collection of a command, which otherwise spends a fifth of its
// CPU time on collecting while the binary's packages are initialized. Scripts run commands in loops.
//
// It imports little, so that it is initialized first. Importing it is all that a program has to do.
package quickstart

import (
	"os"
	"runtime"
	"runtime/debug"
	"strings"
)

// slurmCommands is slurm.Commands.
const slurmCommands = " sacct sbatch scancel scontrol sinfo squeue srun "

// startPercent lets the heap grow to 24 MiB before the first collection.
const startPercent = 600

func init() {
	if isCommand(os.Args) {
		percent := debug.SetGCPercent(startPercent)
		// The first collection restores the setting. The object is too large to share its allocation.
		runtime.AddCleanup(new([32]byte), func(percent int) { debug.SetGCPercent(percent) }, percent)
	}
}

// isCommand reports whether the process is a client's command. Daemons and their helper processes keep a small heap,
// and benchmarks set their own target.
func isCommand(args []string) bool {
	if len(args) == 0 {
		return false
	}
	name := args[0][strings.LastIndexByte(args[0], '/')+1:]
	if name == "berth" && len(args) > 1 {
		return !strings.HasPrefix(args[1], "-") && !strings.Contains(" agent server bench sim ", " "+args[1]+" ")
	}
	return strings.Contains(slurmCommands, " "+name+" ")
}
