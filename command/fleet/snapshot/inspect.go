// Package snapshot reads snapshots as a server would, for `berth operator snapshot inspect`, restores and simulations.
package snapshot

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"iter"
	"os"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/command/fleet/operator"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/inspect"
)

// Content summarizes a snapshot file.
type Content struct {
	inspect.SnapshotInfo
	ClusterID   string `json:"cluster_id"`
	Revision    uint64 `json:"revision"`
	Namespaces  int    `json:"namespaces"`
	Jobs        int    `json:"jobs"`
	Nodes       int    `json:"nodes"`
	Evaluations int    `json:"evaluations"`
	Allocs      int    `json:"allocs"`
	// Encrypted reports whether a restore needs the server keys. HasKeys reports whether the file
	// includes them.
	Encrypted   bool `json:"encrypted,omitempty"`
	HasKeys     bool `json:"has_keys,omitempty"`
	wrappedKeys []byte
	// passphrase is set if it has already been read.
	passphrase string
	View       *inspect.View
}

// InspectCommand returns `berth operator snapshot inspect`.
func InspectCommand(a *cli.App) *cobra.Command {
	var flags operator.SourceFlags
	cmd := a.Leaf("inspect SOURCE", "", "Reads everything as a restore would, without contacting a server.\n\n"+operator.SourceHelp,
		func(ctx context.Context, args []string) error {
			source, err := operator.OpenSource(ctx, a, args[0], flags)
			if err != nil {
				return err
			}
			defer source.Close()
			content, err := verifySource(ctx, a, source, flags.PassphraseFile)
			if err != nil {
				return err
			}
			if a.Structured() {
				raw, err := json.Marshal(content)
				if err != nil {
					return err
				}
				return a.PrintJSON(raw)
			}
			a.Printf("%s  saved %s by server %s (berth %s)\n", source.Name, ui.Ago(timestamppb.New(content.Created)), ui.ShortID(content.Server), content.Version)
			a.Printf("cluster %s  revision %d  state %s  checksum verified\n", ui.ShortID(content.ClusterID), content.Revision, bytesize.Format(uint64(content.Size)))
			a.Printf("%s, %s, %s, %s, %s\n", ui.Count(content.Namespaces, "namespace"), ui.Count(content.Jobs, "job"), ui.Count(content.Allocs, "allocation"),
				ui.Count(content.Evaluations, "evaluation"), ui.Count(content.Nodes, "node"))
			if source.Backup != nil {
				a.Printf("%s verified\n", ui.Count(int(source.Backup.GetImageFiles()), "image file"))
			}
			switch {
			case flags.PassphraseFile != "" && content.HasKeys:
				a.Printf("The server keys are included, and the passphrase is correct.\n")
			case content.HasKeys:
				a.Printf("The server keys are included, encrypted with a passphrase.\n")
			case content.Encrypted:
				a.Printf("The server keys are not included. A restore needs the key file of this cluster.\n")
			}
			return nil
		})
	flags.Register(cmd, "open a location, and check that the server keys can be decrypted")
	cmd.ValidArgsFunction = cli.CompleteAnyFile
	return a.WithOutput(cmd)
}

// verifySource reads all of a source and, given a passphrase, decrypts its keys.
func verifySource(ctx context.Context, a *cli.App, source *operator.Source, passphraseFile string) (*Content, error) {
	content, err := ReadSource(source)
	if err == nil && passphraseFile != "" && (source.Backup == nil || content.HasKeys) {
		_, err = BackupKeys(a, content, source.Name, passphraseFile)
	}
	if err != nil {
		return nil, err
	}
	return content, source.ReadImages(ctx, func(string, io.Reader) error { return nil }) // restic checks what it reads
}

// ReadSource verifies and summarizes the state of a source.
func ReadSource(source *operator.Source) (*Content, error) {
	name := source.File
	f, err := os.Open(name)
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "cannot read the snapshot: %w", ui.PathCause(err))
	}
	defer f.Close()
	wrapped, state, err := operator.SplitBackup(f, name)
	if err != nil {
		return nil, err
	}
	info, store, err := Read(state, name)
	if err != nil {
		return nil, err
	}
	v := store.View()
	return &Content{SnapshotInfo: info, ClusterID: v.ClusterID(), Revision: v.Revision(),
		Encrypted: v.Keyring().Encrypts(), HasKeys: wrapped != nil, wrappedKeys: wrapped, passphrase: source.Passphrase, View: v,
		Namespaces: countItems(v.Namespaces()), Jobs: countItems(v.Jobs("", "")), Nodes: countItems(v.Nodes("")), Evaluations: countItems(v.Evaluations("")), Allocs: countItems(v.Allocs(""))}, nil
}

// Read loads a snapshot as a server would restore it. name is used in errors.
func Read(f io.Reader, name string) (inspect.SnapshotInfo, *inspect.Store, error) {
	_, f, err := operator.SplitBackup(f, name)
	if err != nil {
		return inspect.SnapshotInfo{}, nil, err
	}
	type result struct {
		store *inspect.Store
		err   error
	}
	r, w := io.Pipe()
	results := make(chan result, 1)
	go func() {
		store, err := inspect.ReadState(bufio.NewReader(r))
		_ = r.CloseWithError(err) // unblock the writer
		results <- result{store, err}
	}()
	info, err := inspect.ReadSnapshot(f, w)
	_ = w.CloseWithError(err)
	res := <-results
	if res.err != nil && err == nil {
		err = res.err
	}
	if err != nil {
		p := *problem.From(err)
		p.Field = name
		return info, nil, &p
	}
	return info, res.store, nil
}

func countItems[T any](items iter.Seq[T]) int {
	n := 0
	for range items {
		n++
	}
	return n
}
