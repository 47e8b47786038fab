package flowcontrol

import (
	"io"
	"sync"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// A message of minBulk to maxBulk bytes uses a pooled buffer. maxBulk holds a chunk of 256 KiB with its other fields.
	minBulk = 32 << 10
	maxBulk = 264 << 10
	// maxHead is the offset by which the data of a chunk must start.
	maxHead = 512
)

// Field numbers.
const (
	frameChunk protowire.Number = 6 // StreamFrame.chunk
	chunkData  protowire.Number = 1 // FileChunk.data
	uploadData protowire.Number = 5 // UploadVMDiskRequest.data
)

// Codec returns gRPC's protobuf codec with a faster path for the chunks of disks. The encoding is the same.
// For each chunk, gRPC's codec zeroes a buffer of 1 MiB, and decodes by two copies and an allocation.
func Codec() encoding.CodecV2 { return codec{encoding.GetCodecV2(protocodec.Name)} }

type codec struct{ encoding.CodecV2 }

var buffers = sync.Pool{New: func() any { return new([maxBulk]byte) }}

// Recycle lets Codec reuse the data of a chunk that it has decoded. The caller must not use data afterwards.
func Recycle(data []byte) {
	if cap(data) == maxBulk {
		buffers.Put((*[maxBulk]byte)(data[:maxBulk]))
	}
}

// bulkPool is a mem.BufferPool for at most maxBulk bytes, which it does not zero.
type bulkPool struct{}

func (bulkPool) Get(n int) *[]byte { return new(buffers.Get().(*[maxBulk]byte)[:n]) }
func (bulkPool) Put(b *[]byte)     { Recycle(*b) }

func isBulk(size int) bool { return size >= minBulk && size <= maxBulk }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	switch v.(type) {
	case *berthv1.StreamFrame, *berthv1.UploadVMDiskRequest:
		if m := v.(proto.Message); isBulk(proto.Size(m)) {
			b, err := proto.MarshalOptions{}.MarshalAppend(*bulkPool{}.Get(0), m)
			if err != nil {
				return nil, err
			}
			return mem.BufferSlice{mem.NewBuffer(&b, bulkPool{})}, nil
		}
	}
	return c.CodecV2.Marshal(v)
}

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(wire mem.BufferSlice, v any) error {
	if !isBulk(wire.Len()) {
		return c.CodecV2.Unmarshal(wire, v)
	}
	head := make([]byte, maxHead)
	wire.CopyTo(head)
	switch m := v.(type) {
	case *berthv1.UploadVMDiskRequest:
		if decodeChunk(wire, head, 0, m, uploadData, &m.Data) {
			return nil
		}
	case *berthv1.StreamFrame:
		chunk := &berthv1.FileChunk{}
		if start, size := bytesField(head, frameChunk); start > 0 && start+size == wire.Len() && decodeChunk(wire, head, start, chunk, chunkData, &chunk.Data) {
			m.Reset()
			m.Body = &berthv1.StreamFrame_Chunk{Chunk: chunk}
			return nil
		}
	}
	return c.CodecV2.Unmarshal(wire, v) // also reports what is invalid
}

// bytesField returns the offset and the size of the value if b starts with a bytes field of that number, and otherwise zeros.
func bytesField(b []byte, want protowire.Number) (start, size int) {
	number, kind, tag := protowire.ConsumeTag(b)
	if number != want || kind != protowire.BytesType {
		return 0, 0
	}
	length, n := protowire.ConsumeVarint(b[tag:])
	if n < 0 || length > maxBulk {
		return 0, 0
	}
	return tag + n, int(length)
}

// decodeChunk decodes the message that starts at an offset of wire, and reports whether it could. The field that
// data points to is copied once, into a pooled buffer. head is the start of wire.
func decodeChunk(wire mem.BufferSlice, head []byte, from int, m proto.Message, field protowire.Number, data *[]byte) bool {
	at := from
	start, size := bytesField(head[at:], field)
	for start == 0 {
		_, _, n := protowire.ConsumeField(head[at:])
		if n < 0 {
			return false
		}
		at += n
		start, size = bytesField(head[at:], field)
	}
	rest := wire.Len() - at - start - size
	if size == 0 || rest < 0 || proto.Unmarshal(head[from:at], m) != nil {
		return false
	}
	r, tail := wire.Reader(), make([]byte, rest)
	defer r.Close()
	*data = *bulkPool{}.Get(size)
	_, _ = r.Discard(at + start) // the lengths were checked
	_, _ = io.ReadFull(r, *data)
	_, _ = io.ReadFull(r, tail)
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(tail, m) == nil
}
