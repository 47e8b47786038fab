package vm

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// loginFlags are the flags of a command that calls SetGuestLogin.
type loginFlags struct {
	password, replaceKeys bool
	keyFiles, savedKeys   []string
}

func (s Subject) setLogin(a *cli.App) *cobra.Command {
	var f loginFlags
	q := &berthv1.SetGuestLoginRequest{}
	cmd := s.verb(a, "set-login", "USER", "Set a user's password or SSH keys in a VM",
		"The VM must run qemu-guest-agent, and USER must exist in it. Berth does not store the password.", &q.Task,
		func(ctx context.Context, c *client.Client, args []string) error {
			q.AllocId, q.User = args[0], args[1]
			return setLogin(ctx, a, c, &f, q)
		})
	cmd.Example = s.pick("  berth vm set-login -password db debian\n  berth vm set-login -ssh-key alice -replace-keys db debian",
		"  berth alloc set-login -password 8f3a admin\n  berth alloc set-login -ssh-key-file ~/.ssh/id_ed25519.pub -replace-keys 8f3a admin")
	cmd.Flags().BoolVar(&f.password, "password", false, "set the password, from a prompt or from standard input")
	cmd.Flags().StringArrayVar(&f.keyFiles, "ssh-key-file", nil, "`file` with public keys to authorize; repeatable")
	cmd.Flags().BoolVar(&f.replaceKeys, "replace-keys", false, "remove the user's other authorized keys")
	if s == byName {
		cmd.Flags().StringArrayVar(&f.savedKeys, "ssh-key", nil, "`name` of a saved key to authorize; repeatable")
	}
	return s.printsVM(a, cmd)
}

// setLogin completes a request from the flags, and sends it.
func setLogin(ctx context.Context, a *cli.App, c *client.Client, f *loginFlags, q *berthv1.SetGuestLoginRequest) (err error) {
	if !f.password && !f.replaceKeys && len(f.keyFiles)+len(f.savedKeys) == 0 {
		return problem.New(problem.Invalid, "", "nothing to change").WithRemedy("specify -password or -ssh-key-file")
	}
	q.ReplaceKeys = f.replaceKeys
	for _, name := range f.savedKeys {
		key, err := savedKey(ctx, c, name)
		if err != nil {
			return err
		}
		q.SshKeys = append(q.SshKeys, key)
	}
	for _, file := range f.keyFiles {
		keys, err := readPublicKeys(file)
		if err != nil {
			return err
		}
		q.SshKeys = append(q.SshKeys, keys...)
	}
	if f.password {
		if q.Password, err = newPassword(a); err != nil {
			return err
		} else if q.GetPassword() == "" {
			return problem.New(problem.Invalid, "-password", "the password is empty")
		}
	}
	if _, err := c.Allocs.SetGuestLogin(ctx, q); err != nil {
		return err
	}
	return report(ctx, a, "Updated the login of %s.", q.GetUser())
}

// readPublicKeys returns the lines of a file in the format of authorized_keys. It never returns a private key.
func readPublicKeys(file string) (keys []string, err error) {
	text, err := smallfile.Read(file, smallfile.MaxText)
	if err != nil {
		return nil, problem.New(problem.Invalid, "-ssh-key-file", "cannot read %s: %w", file, ui.PathCause(err))
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			keys = append(keys, line)
		}
	}
	if len(keys) == 0 || slices.ContainsFunc(keys, func(key string) bool { return !strings.Contains(key, " AAAA") }) {
		return nil, problem.New(problem.Invalid, "-ssh-key-file", "%s is not a list of public keys", file).WithRemedy("use a file such as ~/.ssh/id_ed25519.pub")
	}
	return keys, nil
}

// newPassword prompts twice on a terminal, and otherwise reads standard input.
func newPassword(a *cli.App) (string, error) {
	tty, ok := a.In.(*os.File)
	if !ok || !a.Term.In {
		text, err := io.ReadAll(io.LimitReader(a.In, 4<<10)) // the server refuses far less
		return strings.TrimRight(string(text), "\r\n"), err
	}
	var answers []string
	for _, prompt := range []string{"New password: ", "Repeat it: "} {
		fmt.Fprint(a.Err, prompt)
		answer, err := term.ReadPassword(int(tty.Fd()))
		if fmt.Fprintln(a.Err); err != nil {
			return "", err
		}
		answers = append(answers, string(answer))
	}
	if answers[0] != answers[1] {
		return "", problem.New(problem.Invalid, "-password", "the passwords differ")
	}
	return answers[0], nil
}
