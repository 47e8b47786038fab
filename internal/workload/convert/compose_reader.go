//go:build shim

package convert

import (
	"context"

	"github.com/berthd/berth/internal/workload/reader"
)

// FromCompose translates a Compose file in berth-reader.
func FromCompose(ctx context.Context, in Input) (Translation, error) {
	return reader.Call[Translation](ctx, reader.Compose, in)
}
