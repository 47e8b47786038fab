package agent

import (
	"context"

	"github.com/berthd/berth/agent/internal/metal/bootdir"
)

type (
	// RamdiskOptions configures BuildRamdisk.
	RamdiskOptions = bootdir.Options
	// RamdiskResult describes the files that BuildRamdisk wrote.
	RamdiskResult = bootdir.Result
)

// BuildRamdisk writes the kernel, ramdisk and boot loaders that a conductor serves to machines.
func BuildRamdisk(ctx context.Context, o RamdiskOptions) (*RamdiskResult, error) {
	return bootdir.Build(ctx, o)
}
