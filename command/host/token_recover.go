package host

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/daemon"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
)

func tokenRecover(a *cli.App) *cobra.Command {
	var f daemon.Flags
	var ttl time.Duration
	cmd := a.Leaf("recover", "",
		"Use this when every admin token is lost or has expired. The command needs write access to a server's data directory. The server can keep running.",
		func(context.Context, []string) error {
			cfg, err := f.Load(a.Getenv)
			if err != nil {
				return err
			}
			dir := filepath.Join(cfg.DataDir, "server")
			if _, err := os.Stat(dir); err != nil {
				return problem.New(problem.Invalid, "-data-dir", "cannot find a server's data: %w", err).
					WithRemedy("run this as root on a server, with its -data-dir (/var/lib/berth-server for the packages)")
			}
			secret, err := identity.IssueAdminToken(dir, ttl)
			if err != nil {
				return err
			}
			a.Note("Created an admin token. Save it with: berth login -token-file -")
			a.Printf("%s\n", secret)
			return nil
		})
	f.Register(cmd, []string{"data-dir"})
	cmd.Flags().Lookup("data-dir").Usage = "data `directory` of the server (default: data_dir from the configuration)"
	cmd.Flags().DurationVar(&ttl, "ttl", 24*time.Hour, "lifetime of the token")
	return cmd
}
