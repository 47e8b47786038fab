// Berth turns a fleet of hosts and machines into one pool. See package command.
package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/command"
	_ "github.com/berthd/berth/internal/lib/quickstart" // its init tunes the garbage collector
	"github.com/berthd/berth/internal/workload/slurm"
)

func main() {
	args := os.Args[1:]
	if name := filepath.Base(os.Args[0]); slices.Contains(slurm.Commands, name) { // a link of berth slurm link
		args = append([]string{"slurm", name}, args...)
	}
	os.Exit(command.Main(context.Background(), args, command.OSStreams()))
}
