package operator

import (
	"bufio"
	"context"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/storage/backup/backupfile"
	"github.com/berthd/berth/internal/storage/backup/cluster"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// PassphraseFlag is the name of the flag for a backup's passphrase file.
	PassphraseFlag = "passphrase-file"
	maxPassphrase  = 4096 // bytes
)

// AddPassphraseFlag adds the flag for a backup's passphrase file to cmd.
func AddPassphraseFlag(cmd *cobra.Command, file *string, purpose string) {
	cmd.Flags().StringVar(file, PassphraseFlag, "", purpose+" with the passphrase in `file`; use - for standard input")
}

// ReadPassphrase reads a backup's passphrase from a file, or from standard input if file is -.
func ReadPassphrase(a *cli.App, file string) (string, error) {
	in := a.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", problem.New(problem.Invalid, file, "cannot read the passphrase: %w", ui.PathCause(err))
		}
		defer f.Close()
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, maxPassphrase+1))
	if err != nil {
		return "", problem.New(problem.Invalid, file, "cannot read the passphrase: %w", ui.PathCause(err))
	}
	passphrase := strings.TrimRight(string(data), "\r\n")
	if utf8.RuneCountInString(passphrase) < cluster.MinPassphrase || len(data) > maxPassphrase {
		return "", problem.New(problem.Invalid, "-"+PassphraseFlag, "the passphrase must have at least %d characters and at most %d bytes", cluster.MinPassphrase, maxPassphrase)
	}
	return passphrase, nil
}

// writeBackup writes a snapshot, preceded by the server keys if there is a passphrase.
func (a *app) writeBackup(ctx context.Context, c *client.Client, w io.Writer, passphraseFile string) (int64, error) {
	if passphraseFile == "" {
		size, err := c.SaveSnapshot(ctx, w)
		if err != nil {
			return size, err
		}
		if status, _ := c.Keyring.GetKeyring(ctx, &berthv1.GetKeyringRequest{Stale: true}); status.GetEncrypted() { // an error only loses the warning
			a.Note("Warning: this snapshot cannot be restored if all servers lose their key file. For a complete backup, add -%s.", PassphraseFlag)
		}
		return size, nil
	}
	header, err := a.backupHeader(ctx, c, passphraseFile)
	if err != nil {
		return 0, err
	}
	if _, err := w.Write(header); err != nil {
		return 0, err
	}
	size, err := c.SaveSnapshot(ctx, w)
	return int64(len(header)) + size, err
}

func (a *app) backupHeader(ctx context.Context, c *client.Client, passphraseFile string) ([]byte, error) {
	passphrase, err := ReadPassphrase(a.App, passphraseFile)
	if err != nil {
		return nil, err
	}
	r, err := c.Keyring.ExportServerKeys(ctx, &berthv1.ExportServerKeysRequest{})
	if err != nil {
		return nil, err
	}
	if len(r.GetKeys()) == 0 {
		a.Note("Warning: the cluster is not secured, so the passphrase is not used and the snapshot holds variables in plain text.")
		return nil, nil
	}
	return backupfile.Header(r.GetKeys(), passphrase)
}

// SplitBackup returns the wrapped keys of a backup, which are nil for a plain snapshot, and a
// reader of the snapshot.
func SplitBackup(f io.Reader, name string) (wrapped []byte, snapshot io.Reader, err error) {
	r := bufio.NewReaderSize(f, 1<<16)
	if wrapped, err = backupfile.ReadHeader(r); err != nil {
		return nil, nil, problem.New(problem.Invalid, name, "%w", err).WithRemedy("use another copy of the file, or an older backup")
	}
	return wrapped, r, nil
}
