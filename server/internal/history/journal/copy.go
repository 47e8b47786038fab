package journal

import (
	"fmt"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// pageSize is the approximate number of bytes of each stream in a page. A page never splits a revision.
const pageSize = 256 << 10

// maxPage keeps a page within the size limit of a message between servers.
const maxPage = 48 << 20

// Export returns the newest page of records in a range of revisions.
func (j *Journal) Export(q *berthv1.CopyHistoryRequest) (*berthv1.CopyHistoryResponse, error) {
	first, last := q.GetFirst(), q.GetLast()
	resp := &berthv1.CopyHistoryResponse{}
	err := j.read(func(tx *bolt.Tx) error {
		for _, s := range j.meta.Spans {
			if max(first, s.First) <= min(last, s.Last) {
				resp.Span = &berthv1.HistorySpan{First: max(first, s.First), Last: min(last, s.Last), FirstTime: s.FirstTime, LastTime: s.LastTime}
			}
		}
		if resp.GetSpan() == nil || q.GetClusterId() != j.meta.ClusterID {
			resp.Span = nil
			return nil
		}
		resp.Expired = slices.Clone(j.meta.Expired[:])
		for s := range streamCount {
			if err := exportStream(tx, s, resp); err != nil {
				return err
			}
		}
		return nil
	})
	resp.Records = slices.DeleteFunc(resp.Records, func(r *berthv1.CopyHistoryResponse_Record) bool { return r.GetRevision() < resp.GetSpan().GetFirst() })
	if proto.Size(resp) > maxPage { // a replay can start from another baseline, but nothing else can fill the gap
		resp.Records = slices.DeleteFunc(resp.Records, func(r *berthv1.CopyHistoryResponse_Record) bool { return Stream(r.GetStream()) == TraceBaselines })
	}
	slices.Reverse(resp.Records) // bbolt inserts fastest in ascending order
	return resp, err
}

// exportStream adds a stream's records to a page, and shortens its span if they do not fit.
func exportStream(tx *bolt.Tx, s Stream, page *berthv1.CopyHistoryResponse) error {
	var size int64
	var newer Record
	return walk(tx, s, ID{page.Span.GetLast(), math.MaxUint32}, true, func(r Record) bool {
		if r.Revision < page.Span.GetFirst() {
			return false
		}
		if size >= pageSize && r.Revision != newer.Revision {
			page.Span.First, page.Span.FirstTime = newer.Revision, newer.Time
			return false
		}
		page.Records = append(page.Records, &berthv1.CopyHistoryResponse_Record{
			Stream: uint32(s), Revision: r.Revision, Number: r.Number, Time: r.Time, Value: slices.Clone(r.Value),
		})
		size, newer = size+r.size(), r
		return true
	})
}

// Import stores a page that another server has exported for a gap.
func (j *Journal) Import(gap Span, page *berthv1.CopyHistoryResponse) error {
	s := page.GetSpan()
	e := Entry{Span: Span{s.GetFirst(), s.GetLast(), s.GetFirstTime(), s.GetLastTime()}}
	if s.GetFirst() < gap.First || s.GetLast() > gap.Last || s.GetFirst() > s.GetLast() {
		return fmt.Errorf("received revisions %d to %d for the range %d to %d", s.GetFirst(), s.GetLast(), gap.First, gap.Last)
	}
	for _, r := range page.GetRecords() {
		if Stream(r.GetStream()) < streamCount && r.GetRevision() >= s.GetFirst() && r.GetRevision() <= s.GetLast() {
			e.Records = append(e.Records, Record{Stream(r.GetStream()), ID{r.GetRevision(), r.GetNumber()}, r.GetTime(), r.GetValue()})
		}
	}
	expired := slices.Clone(page.GetExpired())
	for i := range expired {
		if expired[i] < max(gap.FirstTime, s.GetFirstTime()) { // the page is complete
			expired[i] = 0
		}
	}
	return j.write(func() error {
		if err := j.store([]Entry{e}, expired); err != nil {
			return err
		}
		return j.evict()
	})
}
