package snapshot

import (
	"github.com/berthd/berth/command/fleet/operator"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/internal/storage/backup/backupfile"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server"
)

// BackupKeys returns the server keys in a backup, after checking that they decrypt its variables.
func BackupKeys(a *cli.App, content *Content, name, passphraseFile string) (*pki.ServerKeys, error) {
	if !content.HasKeys && content.passphrase != "" {
		return nil, problem.New(problem.Invalid, name, "the cluster was not secured, so its backup has no server keys").
			WithRemedy("start a server with -bootstrap-expect 1, and run berth operator snapshot restore")
	}
	if !content.HasKeys {
		return nil, problem.New(problem.Invalid, name, "the snapshot contains no server keys").
			WithRemedy("use a backup that was saved with -%s, or pass a server's key file to `berth cluster init -keys`", operator.PassphraseFlag)
	}
	if passphraseFile == "" {
		return nil, problem.New(problem.Invalid, name, "the keys in the backup are encrypted").WithRemedy("add -%s FILE", operator.PassphraseFlag)
	}
	if content.passphrase == "" { // standard input can be read only once
		var err error
		if content.passphrase, err = operator.ReadPassphrase(a, passphraseFile); err != nil {
			return nil, err
		}
	}
	data, err := backupfile.Unwrap(content.wrappedKeys, content.passphrase)
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "cannot decrypt the server keys: %w", err)
	}
	keys, err := pki.ParseServerKeys(data)
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "invalid server keys: %w", err)
	}
	return keys, server.CheckKeys(content.View, keys)
}
