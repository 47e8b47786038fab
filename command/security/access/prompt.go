package access

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/berthd/berth/problem"
)

// promptHelp describes ask in the help of commands.
const promptHelp = "Without a terminal, each answer is one line of standard input."

// ask prompts on a terminal, and otherwise reads the next line of standard input. hidden turns off the echo.
func (a *app) ask(what string, hidden bool) (string, error) {
	tty, isFile := a.In.(*os.File)
	if a.Term.In {
		fmt.Fprintf(a.Err, "%s: ", what)
	}
	if a.Term.In && isFile && hidden {
		answer, err := term.ReadPassword(int(tty.Fd()))
		fmt.Fprintln(a.Err)
		return string(answer), err
	}
	if a.answers == nil {
		a.answers = bufio.NewScanner(a.In)
	}
	if !a.answers.Scan() {
		return "", problem.New(problem.Invalid, "", "cannot read the answer to %q: %w", what, cmp.Or(a.answers.Err(), io.EOF)).
			WithRemedy("use a terminal, or give each answer as one line of standard input")
	}
	if hidden {
		return a.answers.Text(), nil
	}
	return strings.TrimSpace(a.answers.Text()), nil
}

// askNewPassword asks twice on a terminal.
func (a *app) askNewPassword() (string, error) {
	password, err := a.ask("New password", true)
	if err != nil || !a.Term.In {
		return password, err
	}
	again, err := a.ask("Repeat it", true)
	if err == nil && again != password {
		err = problem.New(problem.Invalid, "", "the passwords differ")
	}
	return password, err
}
