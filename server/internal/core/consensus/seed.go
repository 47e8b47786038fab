package consensus

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

// Seed creates the stores of a single-server cluster whose state is that of a snapshot file. fsm
// must be empty, and dataDir must exist and have no stores. The stores belong to dataDir's owner.
func Seed(dataDir string, file io.Reader, fsm raft.FSM) error {
	target, staging := filepath.Join(dataDir, raftDir), filepath.Join(dataDir, stagingDir)
	if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) {
		return problem.New(problem.Exists, target, "the directory already holds Raft data")
	}
	spool, err := os.CreateTemp(dataDir, "restore-*")
	if err != nil {
		return err
	}
	defer func() { _ = errors.Join(spool.Close(), os.Remove(spool.Name()), os.RemoveAll(staging)) }()
	info, err := ReadSnapshot(file, spool)
	if err != nil {
		return err
	}
	if err := fsm.Restore(io.NopCloser(io.NewSectionReader(spool, 0, info.Size))); err != nil {
		return err
	}
	if err := (&Survivor{Index: info.Index, Term: info.Term, fsm: fsm}).stage(staging); err != nil {
		return err
	}
	if err := inheritOwner(dataDir, stagingDir); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(staging, raftDir), target); err != nil {
		return err
	}
	return atomicfile.Sync(dataDir)
}

// inheritOwner changes the owner of the tree dir/name to the owner of dir, if the process runs as
// root.
func inheritOwner(dir, name string) error {
	var owner syscall.Stat_t
	if err := syscall.Stat(dir, &owner); err != nil || os.Geteuid() != 0 {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return fs.WalkDir(root.FS(), name, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, root.Lchown(path, int(owner.Uid), int(owner.Gid)))
	})
}

// InheritOwner recursively changes the owner of a file or directory in dataDir to that of dataDir. It does
// nothing unless the caller is root.
func InheritOwner(dataDir, name string) error { return inheritOwner(dataDir, name) }
