package api

import (
	"io"
	"net/http/httptest"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A disk is exported as the file itself, including holes. An interrupted export does not look
// complete.
func TestExportIsTheFile(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	machineAlloc(c, "copy")
	part := func(offset uint64, data string, size uint64) *berthv1.StreamFrame {
		return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Copy{Copy: &berthv1.CopyFrame{Body: &berthv1.CopyFrame_Chunk{
			Chunk: &berthv1.CopyChunk{Disk: "root", Offset: offset, Data: []byte(data), Size: size},
		}}}}
	}
	progress := &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Copy{Copy: &berthv1.CopyFrame{Body: &berthv1.CopyFrame_Progress{Progress: &berthv1.CopyProgress{}}}}}
	file := []*berthv1.StreamFrame{progress, part(0, "", 8), part(0, "ab", 0), part(4, "cd", 0), part(8, "", 0)}
	get := func(frames ...*berthv1.StreamFrame) (string, string, error) {
		m.agent = func(string, *berthv1.StreamOrder) (Stream, error) { return newFakeAgent(frames...), nil }
		server := httptest.NewServer(m.api.Handler())
		defer server.Close()
		resp, err := server.Client().Get(server.URL + "/v1/allocs/aaaa/export?format=raw")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		return string(data), resp.Header.Get("Content-Disposition"), err
	}
	if data, name, err := get(append(file, done())...); err != nil || data != "ab\x00\x00cd\x00\x00" || name != `attachment; filename="root.raw"` {
		t.Errorf("%q, %s, %v", data, name, err)
	}
	for _, end := range []*berthv1.StreamFrame{failed("unavailable", "the agent has gone"), done()} {
		if data, _, err := get(append(file[:3:3], end)...); err == nil {
			t.Errorf("a partial export looks complete: %q", data)
		}
	}
	m.agent = func(string, *berthv1.StreamOrder) (Stream, error) {
		return newFakeAgent(progress, failed("exhausted", "no space for a copy")), nil
	}
	m.call(t, "GET", "/v1/allocs/aaaa/export", "").problem(t, 429)
	m.call(t, "GET", "/v1/allocs/aaaa/export?nope=1", "").problem(t, 400)
}
