package backup

import (
	"context"
	"io"

	"github.com/berthd/berth/problem"
)

// ChangePassword replaces the password of the repositories that the current one opens. It skips the others, so that a
// repeated call completes an interrupted one.
func (r *Repository) ChangePassword(ctx context.Context, password string) error {
	names, err := r.names(ctx)
	if err != nil {
		return err
	}
	feed := func(_ context.Context, w io.Writer) error {
		_, err := io.WriteString(w, password)
		return err
	}
	for _, name := range names {
		err := r.run(ctx, command{repository: name, args: []string{"key", "passwd", "--new-password-file", "/dev/stdin"}, feed: feed})
		if err != nil && !problem.Is(err, problem.Denied) {
			return err
		}
	}
	return nil
}
