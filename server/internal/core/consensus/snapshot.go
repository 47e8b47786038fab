package consensus

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/problem"
)

// A snapshot file consists of the 8 bytes "BERTHSNP", the header length (4 bytes, little endian),
// the header (SnapshotInfo as JSON), the FSM's data (SnapshotInfo.Size bytes), and the SHA-256 of
// all preceding bytes.
const (
	snapshotMagic  = "BERTHSNP"
	snapshotFormat = 1
	maxInfo        = 1 << 20 // maximum header size in bytes
)

// SnapshotInfo is the header of a snapshot file.
type SnapshotInfo struct {
	Format  int       `json:"format"`
	Cluster string    `json:"cluster"`
	Server  string    `json:"server"` // ID of the server that wrote it
	Version string    `json:"version"`
	Created time.Time `json:"created"`
	Index   uint64    `json:"index"` // last included entry
	Term    uint64    `json:"term"`
	Size    int64     `json:"size"` // size of the FSM's data
}

// errSnapshot returns the problem for an unusable file.
func errSnapshot(format string, args ...any) error {
	return problem.New(problem.Invalid, "snapshot", format, args...).
		WithRemedy("nothing was changed; use another copy of the file, or an older snapshot")
}

// SaveSnapshot writes this server's state as one file. Any server can do so. Without a leader, the
// file includes every entry in this server's log, committed or not.
func (c *Consensus) SaveSnapshot(ctx context.Context, w io.Writer) (SnapshotInfo, error) {
	take := c.takeSnapshot
	if _, ok := c.Leader(); !ok && c.conf.NewFSM != nil {
		take = c.replaySnapshot
	}
	m, r, err := take(ctx)
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return SnapshotInfo{}, problem.New(problem.Unavailable, "", "this server has no state yet").WithRemedy("try again once the cluster has a leader")
	}
	if err != nil {
		return SnapshotInfo{}, err
	}
	defer func() { _ = r.Close() }()
	info := SnapshotInfo{Format: snapshotFormat, Cluster: c.conf.Cluster, Server: c.conf.ID, Version: c.conf.Version,
		Created: time.Now().UTC(), Index: m.Index, Term: m.Term, Size: m.Size}
	return info, writeSnapshot(w, info, r)
}

// takeSnapshot has Raft write a snapshot of the FSM, and opens it.
func (c *Consensus) takeSnapshot(ctx context.Context) (*raft.SnapshotMeta, io.ReadCloser, error) {
	var future raft.SnapshotFuture
	err := c.await(ctx, "taking a snapshot", func(r *running) raft.Future {
		future = r.raft.Snapshot()
		return future
	})
	if err != nil {
		return nil, nil, err
	}
	m, r, err := future.Open()
	if err != nil {
		return nil, nil, storeProblem(c.stores.dir, snapshotsDir, fmt.Errorf("reading the snapshot: %w: %w", errDamaged, err))
	}
	return m, r, nil
}

func writeSnapshot(w io.Writer, info SnapshotInfo, state io.Reader) error {
	header, err := json.Marshal(info)
	if err != nil {
		return err
	}
	sum := sha256.New()
	both := io.MultiWriter(w, sum)
	head := append([]byte(snapshotMagic), binary.LittleEndian.AppendUint32(nil, uint32(len(header)))...)
	if _, err := both.Write(append(head, header...)); err != nil {
		return fmt.Errorf("writing the snapshot: %w", err)
	}
	n, err := io.Copy(both, state)
	if err == nil && n != info.Size {
		err = fmt.Errorf("the state has %d bytes, but the header specifies %d", n, info.Size)
	}
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	if err != nil {
		return fmt.Errorf("writing the snapshot: %w", err)
	}
	return nil
}

// ReadSnapshot verifies a snapshot file and copies the FSM's data to w, which may be nil. The data
// is valid only if there is no error.
func ReadSnapshot(r io.Reader, w io.Writer) (SnapshotInfo, error) {
	if w == nil {
		w = io.Discard
	}
	in := bufio.NewReader(r)
	sum := sha256.New()
	hashed := io.TeeReader(in, sum)
	var head [len(snapshotMagic) + 4]byte
	if _, err := io.ReadFull(hashed, head[:]); err != nil {
		return SnapshotInfo{}, shortSnapshot(err)
	}
	if string(head[:len(snapshotMagic)]) != snapshotMagic {
		return SnapshotInfo{}, errSnapshot("the file is not a Berth snapshot")
	}
	n := binary.LittleEndian.Uint32(head[len(snapshotMagic):])
	if n > maxInfo {
		return SnapshotInfo{}, errSnapshot("the file's header is damaged")
	}
	header := make([]byte, n)
	if _, err := io.ReadFull(hashed, header); err != nil {
		return SnapshotInfo{}, shortSnapshot(err)
	}
	var info SnapshotInfo
	if err := json.Unmarshal(header, &info); err != nil || info.Size < 0 {
		return SnapshotInfo{}, errSnapshot("the file's header is damaged")
	}
	if info.Format != snapshotFormat {
		return SnapshotInfo{}, problem.New(problem.Unsupported, "snapshot", "the file has format %d, but this server reads format %d", info.Format, snapshotFormat).
			WithRemedy("restore it with the Berth version that wrote it, %s", info.Version)
	}
	// io.CopyN returns io.EOF only if the file is truncated. Other errors come from r or w.
	copied, err := io.CopyN(w, hashed, info.Size)
	if err != nil && !errors.Is(err, io.EOF) {
		return info, fmt.Errorf("reading the snapshot after %d bytes of state: %w", copied, err)
	}
	if err != nil {
		return info, shortSnapshot(err)
	}
	trailer := make([]byte, sha256.Size)
	if _, err := io.ReadFull(in, trailer); err != nil {
		return info, shortSnapshot(err)
	}
	if !bytes.Equal(trailer, sum.Sum(nil)) {
		return info, errSnapshot("the file is damaged: its checksum does not match")
	}
	switch _, err := in.ReadByte(); {
	case err == nil:
		return info, errSnapshot("the file is damaged: it has trailing data")
	case !errors.Is(err, io.EOF):
		return info, fmt.Errorf("reading the snapshot: %w", err)
	}
	return info, nil
}

func shortSnapshot(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errSnapshot("the file is truncated")
	}
	return fmt.Errorf("reading the snapshot: %w", err)
}

// RestoreSnapshot verifies a whole snapshot file, and then replaces the cluster's state with it.
// The leader-only tasks are restarted. Leader only.
func (c *Consensus) RestoreSnapshot(ctx context.Context, file io.Reader) (SnapshotInfo, error) {
	if err := c.VerifyLeader(ctx); err != nil {
		return SnapshotInfo{}, err
	}
	spool, err := os.CreateTemp(c.conf.DataDir, "restore-*")
	if err != nil {
		return SnapshotInfo{}, storeProblem(c.conf.DataDir, "", err)
	}
	defer func() { _ = errors.Join(spool.Close(), os.Remove(spool.Name())) }()
	info, err := ReadSnapshot(file, spool)
	if err != nil {
		return info, err
	}
	if c.conf.CheckSnapshot != nil {
		if _, err := spool.Seek(0, io.SeekStart); err != nil {
			return info, storeProblem(c.conf.DataDir, filepath.Base(spool.Name()), err)
		}
		if err := c.conf.CheckSnapshot(bufio.NewReader(spool)); err != nil {
			return info, fmt.Errorf("checking the snapshot's content: %w", err)
		}
	}
	content, err := c.amend(spool, info.Size)
	if err != nil {
		return info, fmt.Errorf("preparing the snapshot's content: %w", err)
	}
	info.Size = content.Size()
	if err := c.restore(ctx, info, bufio.NewReader(content)); err != nil {
		return info, err
	}
	c.logger.Info("a snapshot was restored", "index", info.Index, "from_cluster", info.Cluster, "written", info.Created)
	return info, nil
}

// amend returns the state to restore. The original state is in the first size bytes of spool, and
// an amended state is written after it.
func (c *Consensus) amend(spool *os.File, size int64) (*io.SectionReader, error) {
	original := io.NewSectionReader(spool, 0, size)
	if c.conf.AmendSnapshot == nil {
		return original, nil
	}
	tail := io.NewOffsetWriter(spool, size)
	if err := c.conf.AmendSnapshot(bufio.NewReader(original), tail); err != nil {
		return nil, err
	}
	written, err := tail.Seek(0, io.SeekCurrent)
	return io.NewSectionReader(spool, size, written), err
}

// restore passes the state to Raft. Cancelling ctx does not interrupt it.
func (c *Consensus) restore(ctx context.Context, info SnapshotInfo, state io.Reader) error {
	err := c.await(context.WithoutCancel(ctx), "restoring the snapshot", func(r *running) raft.Future {
		err := r.raft.Restore(&raft.SnapshotMeta{Version: 1, Index: info.Index, Term: info.Term, Size: info.Size}, state, 0)
		wake.Signal(r.renew)
		return completedFuture{err}
	})
	return err
}

// completedFuture is a raft.Future whose result is already known.
type completedFuture struct{ err error }

func (d completedFuture) Error() error { return d.err }
