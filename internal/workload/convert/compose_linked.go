//go:build !shim

package convert

import (
	"context"

	"github.com/berthd/berth/internal/workload/convert/compose"
)

// FromCompose translates a Compose file in this process.
func FromCompose(ctx context.Context, in Input) (Translation, error) {
	return in.translate(ctx, compose.Convert)
}
