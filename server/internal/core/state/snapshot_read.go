package state

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A snapshot is read in parallel. One goroutine reads and hashes the records, one loads the
// allocations, and one loads everything else. Allocations share no table with the rest.

// Field numbers of SnapshotRecord, used to route records before decoding them.
const (
	nodeRecord      = 6
	allocRowsRecord = 11
	endRecord       = 100
)

// record is an encoded record and its position in the snapshot.
type record struct {
	number uint64
	data   []byte
}

// batchBytes is the size of a batch of records, and maxQueuedBatches is how many batches a loader
// can lag behind. Allocations come after all nodes in a snapshot, so the loaders run in parallel
// only if the queue is long.
const (
	batchBytes       = 256 << 10
	maxQueuedBatches = 1024
)

// loader is a goroutine that loads records.
type loader struct {
	records chan []record
	batch   []record
	size    int // size of batch, in bytes
}

// Read builds a store from a snapshot. A truncated, corrupt or newer snapshot is an error and has
// no other effect.
func Read(r io.Reader) (*Store, error) {
	s := New()
	s.live.allocs.w.loading = newLoadState()
	sr := &snapshotReader{store: s, src: bufio.NewReaderSize(r, 1<<20), sum: recordHasher{h: sha256.New()}}
	version, err := sr.readHeader()
	if err != nil {
		return nil, err
	}
	group, ctx := errgroup.WithContext(context.Background())
	rest, allocs := &loader{records: make(chan []record, maxQueuedBatches)}, &loader{records: make(chan []record, maxQueuedBatches)}
	group.Go(func() error { return s.load(rest, version) })
	group.Go(func() error {
		if err := s.load(allocs, version); err != nil {
			return err
		}
		return s.live.allocs.finishLoad()
	})
	err = sr.distribute(ctx, rest, allocs)
	if loadErr := group.Wait(); loadErr != nil {
		return nil, loadErr
	}
	if err != nil {
		return nil, err
	}
	s.live.allocs.w.loading = nil
	s.history.reset(s.live.revision)
	return s, nil
}

type snapshotReader struct {
	store *Store
	src   *bufio.Reader
	sum   recordHasher
	free  []byte // buffer for the next records
}

// next reads an encoded record.
func (sr *snapshotReader) next() ([]byte, error) {
	size, err := binary.ReadUvarint(sr.src)
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("reading the snapshot: truncated after %d records, without an end mark", sr.sum.n)
	}
	if err == nil && size > maxRecord {
		err = fmt.Errorf("a record of %d bytes is too large", size)
	}
	if err == nil {
		if uint64(len(sr.free)) < size {
			sr.free = make([]byte, max(size, batchBytes))
		}
		_, err = io.ReadFull(sr.src, sr.free[:size])
	}
	if err != nil {
		return nil, fmt.Errorf("reading record %d of the snapshot: %w", sr.sum.n+1, err)
	}
	data := sr.free[:size:size]
	sr.free = sr.free[size:]
	return data, nil
}

// readHeader reads the first record and returns the version.
func (sr *snapshotReader) readHeader() (uint32, error) {
	data, err := sr.next()
	if err != nil {
		return 0, err
	}
	first := &berthv1.SnapshotRecord{}
	if err := proto.Unmarshal(data, first); err != nil {
		return 0, fmt.Errorf("reading the snapshot's header: %w", err)
	}
	h := first.GetHeader()
	if h == nil {
		return 0, errors.New("reading the snapshot: the header is missing")
	}
	if v := h.GetVersion(); v == 0 || v > leveledSnapshotVersion {
		return 0, fmt.Errorf("the snapshot has format %d, this server reads up to %d: use a newer server", v, leveledSnapshotVersion)
	}
	if level := h.GetFeatureLevel(); level > berthv1.FeatureLevel() {
		return 0, fmt.Errorf("the snapshot needs feature level %d, this server supports %d: use a newer server", level, berthv1.FeatureLevel())
	}
	sr.store.live.featureLevel, sr.store.live.lastSlurmID = h.GetFeatureLevel(), h.GetLastSlurmId()
	sr.store.live.revision, sr.store.live.clusterID, sr.store.live.restores = h.GetRevision(), h.GetClusterId(), h.GetRestores()
	sr.sum.addEncoded(data)
	return h.GetVersion(), nil
}

// distribute sends the remaining records to the loaders, until one of them fails.
func (sr *snapshotReader) distribute(ctx context.Context, rest, allocs *loader) error {
	defer close(rest.records)
	defer close(allocs.records)
	for {
		data, err := sr.next()
		if err != nil {
			return err
		}
		to := rest
		switch field, _, _ := protowire.ConsumeTag(data); field {
		case endRecord:
			rest.flush(ctx, true)
			allocs.flush(ctx, true)
			return sr.finish(data)
		case allocRowsRecord:
			to = allocs
		}
		sr.sum.addEncoded(data)
		to.batch = append(to.batch, record{sr.sum.n, data})
		to.size += len(data)
		if !to.flush(ctx, false) {
			return ctx.Err()
		}
	}
}

// flush sends the batch if it is full or the last. It returns false if the loader has stopped.
func (l *loader) flush(ctx context.Context, last bool) bool {
	if l.size < batchBytes && !last {
		return true
	}
	select {
	case l.records <- l.batch:
		l.batch, l.size = nil, 0
		return true
	case <-ctx.Done():
		return false
	}
}

func (sr *snapshotReader) finish(data []byte) error {
	last := &berthv1.SnapshotRecord{}
	if err := proto.Unmarshal(data, last); err != nil {
		return fmt.Errorf("reading the end of the snapshot: %w", err)
	}
	if end := last.GetEnd(); end.GetRecords() != sr.sum.n {
		return fmt.Errorf("reading the snapshot: expected %d records, found %d", end.GetRecords(), sr.sum.n)
	}
	if !bytes.Equal(sr.sum.h.Sum(nil), last.GetEnd().GetHash()) {
		return errors.New("reading the snapshot: the data is damaged: its hash does not match")
	}
	return nil
}

// load applies the records that a loader receives.
func (s *Store) load(l *loader, version uint32) error {
	tx := &Tx{tables: &s.live, store: s, revision: s.live.revision}
	nodes := nodeReader{shared: map[string]*berthv1.Hardware{}}
	for batch := range l.records {
		for _, r := range batch {
			if err := tx.loadRecord(r.data, version, &nodes); err != nil {
				return fmt.Errorf("reading record %d of the snapshot: %w", r.number, err)
			}
		}
	}
	return nil
}

func (tx *Tx) loadRecord(data []byte, version uint32, nodes *nodeReader) error {
	if field, _, n := protowire.ConsumeTag(data); field == nodeRecord {
		node, err := nodes.read(data[n:])
		if err == nil {
			tx.PutNode(node)
		}
		return err
	}
	record := &berthv1.SnapshotRecord{}
	if err := proto.Unmarshal(data, record); err != nil {
		return err
	}
	switch r := record.GetRecord().(type) {
	case *berthv1.SnapshotRecord_Header:
		return errors.New("only the first record may be a header")
	case *berthv1.SnapshotRecord_Alloc:
		if _, ok := ParseAllocID(r.Alloc.GetId()); !ok || version > 1 { // later formats have only rows
			return fmt.Errorf("allocation %q is invalid in this format", r.Alloc.GetId())
		}
		tx.PutAlloc(r.Alloc)
		return nil
	case *berthv1.SnapshotRecord_AllocRows:
		if version == 1 {
			return errors.New("allocation rows are invalid in this format")
		}
	}
	field := record.ProtoReflect().WhichOneof(recordOneof)
	s := schemaByRecord[field]
	if s == nil {
		return errors.New("unknown record type: use a newer server")
	}
	return s.snapshot.restore(tx, record.ProtoReflect().Get(field))
}
