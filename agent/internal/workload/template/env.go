package template

import (
	"github.com/berthd/berth/internal/lib/envfile"
	"github.com/berthd/berth/problem"
)

// ParseEnv parses a rendered template as a .env file of KEY=value lines. name is used in errors.
func ParseEnv(name string, text []byte) (map[string]string, error) {
	env, err := envfile.Parse(string(text))
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "the rendered template is not a valid .env file: %w", err)
	}
	return env, nil
}
