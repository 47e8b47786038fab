// Package clitest provides the state of an invocation for the tests of commands. Only tests import it.
package clitest

import (
	"strings"

	"github.com/berthd/berth/command/internal/cli"
)

// App returns an invocation without input or environment, and its standard output and error.
func App() (a *cli.App, stdout, stderr *strings.Builder) {
	stdout, stderr = new(strings.Builder), new(strings.Builder)
	return cli.New(cli.Streams{
		In: strings.NewReader(""), Out: stdout, Err: stderr,
		Getenv: func(string) string { return "" }, Environ: func() []string { return nil },
	}), stdout, stderr
}
