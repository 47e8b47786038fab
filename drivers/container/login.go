package container

import (
	"context"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/container/internal/image"
	"github.com/berthd/berth/problem"
)

// login returns a function that reads registry credentials from a variable, or nil if the task
// names none.
func login(t *drivers.Task, variable string) image.LoginFunc {
	if variable == "" {
		return nil
	}
	const field = "config.auth_variable"
	return func(ctx context.Context) (image.Login, error) {
		if t.Variables == nil {
			return image.Login{}, problem.New(problem.Unsupported, field, "a driver that runs as a plugin cannot read variables")
		}
		items, err := t.Variables.ReadVariable(ctx, variable)
		if err != nil && !problem.Is(err, problem.NotFound) {
			return image.Login{}, err
		}
		if items["username"] == "" || items["password"] == "" {
			return image.Login{}, problem.New(problem.NotFound, field, `variable %q does not exist, or lacks the item "username" or "password"`, variable).
				WithRemedy("run: berth var put -namespace %s %s username=NAME password=@FILE", t.Namespace, variable)
		}
		return image.Login{Username: items["username"], Password: strings.TrimRight(items["password"], "\r\n")}, nil
	}
}
