package bootstrap

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/berthd/berth/command/fleet/enroll"
	"github.com/berthd/berth/command/fleet/operator"
	"github.com/berthd/berth/command/fleet/snapshot"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
)

// initFromBackup sets up a server with the keys and the state of a backup. The state is in place
// before the first start, so agents never see an empty cluster.
func initFromBackup(ctx context.Context, a *cli.App, host *enroll.Host, f *initFlags) error {
	if f.backup == "" || f.parentCert+f.parentKey != "" || f.keysFile != "" && f.source.PassphraseFile != "" {
		return problem.New(problem.Invalid, "", "use -from-backup with either -%s or -keys, and without a parent CA", operator.PassphraseFlag)
	}
	if host.HasServerData() {
		return problem.New(problem.Exists, host.Config.DataDir, "the directory already holds a server's data").
			WithRemedy("choose an empty -data-dir, or restore into the running cluster with: berth operator snapshot restore FILE")
	}
	source, err := operator.OpenSource(ctx, a, f.backup, f.source)
	if err != nil {
		return err
	}
	defer source.Close()
	content, keys, err := openBackup(a, source, f)
	if err != nil {
		return err
	}
	if err := restoreWrapping(ctx, keys, f.unwrap); err != nil {
		return err
	}
	address, err := prepareInit(host, keys, false)
	if err != nil {
		return err
	}
	if err := saveAdminLogin(a, host, address, keys.CA()); err != nil {
		return err
	}
	if err := host.SaveServer(ctx, keys); err != nil {
		return err
	}
	unconfirmed, err := seedServer(host, source.File)
	if err != nil {
		return problem.New(problem.Invalid, host.Config.DataDir, "cannot store the backup's state: %w", err).
			WithRemedy("fix the cause, and run the command again with an empty -data-dir and -config-dir")
	}
	a.Printf("Restored cluster %s at revision %d to server %s at %s.\n  admin login    %s\n",
		ui.ShortID(content.ClusterID), content.Revision, host.Config.Name, address, cli.LoginPath(a.Getenv))
	if err := seedImages(ctx, a, host, source); err != nil {
		return err
	}
	printNextStep(a, host, false)
	a.Printf("\nKeep the previous servers stopped. Agents reconnect if agent.servers includes this server, once you have confirmed their nodes.\n")
	operator.PrintUnconfirmed(a, unconfirmed)
	return nil
}

// restoreWrapping drops the backup's key service, or tests it before anything is written.
func restoreWrapping(ctx context.Context, keys *pki.ServerKeys, unwrap bool) error {
	if unwrap || keys.KeyService() == nil {
		keys.DropKeyService()
		return nil
	}
	if err := pki.TestKeyService(ctx, keys.KeyService()); err != nil {
		return problem.New(problem.Conflict, "", "cannot wrap the server keys: %w", err).
			WithRemedy("give this host access to the key service, or add -unwrap to restore the cluster without it")
	}
	return nil
}

// openBackup checks a whole backup, and returns keys that decrypt it.
func openBackup(a *cli.App, source *operator.Source, f *initFlags) (content *snapshot.Content, keys *pki.ServerKeys, err error) {
	if content, err = snapshot.ReadSource(source); err != nil {
		return nil, nil, err
	}
	if f.keysFile == "" {
		keys, err = snapshot.BackupKeys(a, content, source.Name, f.source.PassphraseFile)
		return content, keys, err
	}
	if keys, err = pki.LoadServerKeys(f.keysFile); err != nil {
		return nil, nil, err
	}
	return content, keys, server.CheckKeys(content.View, keys)
}

func seedServer(host *enroll.Host, backup string) ([]*berthv1.UnconfirmedCredential, error) {
	f, err := os.Open(backup)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	_, state, err := operator.SplitBackup(f, backup)
	if err != nil {
		return nil, err
	}
	return server.Seed(filepath.Join(host.Config.DataDir, "server"), state)
}

// seedImages fills the new server's image store from a backup at a target.
func seedImages(ctx context.Context, a *cli.App, host *enroll.Host, source *operator.Source) error {
	if source.Backup == nil {
		return nil
	}
	err := server.SeedImages(filepath.Join(host.Config.DataDir, "server"), func(add func(string, io.Reader) error) error { return source.ReadImages(ctx, add) })
	if err != nil {
		return problem.New(problem.Unavailable, "", "the state is restored, but not all images are: %s", problem.From(err).Reason).
			WithRemedy("start the server, and run berth operator snapshot restore -images-only")
	}
	a.Printf("  images         %s from %s\n", ui.Count(int(source.Backup.GetImageFiles()), "file"), source.Name)
	return nil
}
