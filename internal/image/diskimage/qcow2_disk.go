package diskimage

const qcow2BackingFormatExt = 0xe2792aca

// qcow2Layer is the active content of a qcow2 image, without its internal snapshots.
type qcow2Layer struct {
	*qcow2
	l2 table
}

func openQCOW2Disk(p *Part, depth int) (*Disk, error) {
	_, backing, err := Overlay(p.Data, p.Size)
	if err != nil {
		return nil, err
	}
	q, err := openQCOW2(p.file(), true)
	if err == nil {
		err = q.checkTables()
	}
	if err != nil {
		return nil, err
	}
	d := &Disk{Size: q.virtual, layer: &qcow2Layer{qcow2: q}}
	if backing != "" {
		err = d.openParent(p, backing, q.backingFormat, depth)
	}
	return d, err
}

func (q *qcow2Layer) lookup(off int64) (span, error) {
	size := q.clusterSize()
	perTable, index, within := size/q.entryBytes, off/size, off%size
	tableAt := offset(be.Uint64(q.l1[index/perTable*8:]) & qcow2OffsetMask)
	if tableAt == 0 {
		return span{n: perTable*size - off%(perTable*size)}, nil
	}
	entry, err := q.l2.entry(q.f, tableAt, index%perTable, q.entryBytes)
	if err != nil {
		return span{}, err
	}
	at, length, compressed := q.entry(be.Uint64(entry))
	if compressed {
		s := span{kind: deflated, n: size - within, f: q.f, at: at, length: length, size: size, skip: within}
		if q.zstd {
			s.kind = zstandard
		}
		return s, nil
	}
	s := span{n: size - within, f: q.f, at: at + within}
	isZero, allocated := entry[7]&1 != 0, at != 0
	if q.entryBytes == 16 { // each of 32 subclusters has a bit for both
		bits := be.Uint64(entry[8:]) >> (within / (size / 32))
		s.n, isZero, allocated = size/32-within%(size/32), bits>>32&1 != 0, allocated && bits&1 != 0
	}
	if isZero {
		s.kind = zero
	} else if allocated {
		s.kind = stored
	}
	return s, nil
}
