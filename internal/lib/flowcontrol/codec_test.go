package flowcontrol

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// framesOf splits a message as HTTP/2 does.
func framesOf(wire []byte) (frames mem.BufferSlice) {
	for frame := range slices.Chunk(wire, 16<<10-5) {
		frames = append(frames, mem.SliceBuffer(frame))
	}
	return frames
}

func TestCodecPoolsChunks(t *testing.T) {
	for _, size := range []int{0, 4 << 10, minBulk, 100_001, 256 << 10, 1 << 20} {
		data := make([]byte, size)
		rand.NewChaCha8([32]byte{byte(size)}).Read(data)
		upload, frame := &berthv1.UploadVMDiskRequest{}, &berthv1.StreamFrame{}
		for got, want := range map[proto.Message]proto.Message{
			upload: &berthv1.UploadVMDiskRequest{Name: "erp", Disk: "root", Offset: 1 << 40, Data: data, DoneBytes: 7, Namespace: "shop"},
			frame:  &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: &berthv1.FileChunk{Offset: 4096, Data: data}}},
		} {
			wire, err := Codec().Marshal(want)
			if standard, _ := proto.Marshal(want); err != nil || !bytes.Equal(wire.Materialize(), standard) {
				t.Fatalf("%T with %d bytes has another encoding; error %v", want, size, err)
			}
			if err := Codec().Unmarshal(framesOf(wire.Materialize()), got); err != nil || !proto.Equal(got, want) {
				t.Fatalf("%T with %d bytes has changed; error %v", want, size, err)
			}
			wire.Free()
		}
		for _, decoded := range [][]byte{upload.GetData(), frame.GetChunk().GetData()} {
			if pooled := cap(decoded) == maxBulk; pooled != isBulk(size) {
				t.Errorf("a chunk of %d bytes: pooled is %t", size, pooled)
			}
			Recycle(decoded)
		}
	}
}

// FuzzCodec compares Codec with protobuf's decoder, for any bytes before and after 32 KiB of data.
func FuzzCodec(f *testing.F) {
	f.Add([]byte("\x0a\x01a\x2a\x80\x80\x02"), []byte("\x30\x07"))
	f.Add([]byte("\x2a\x80\x80\x02"), []byte("\x2a\x01b"))
	f.Add([]byte("\x2a\x81\x80\x02"), []byte{})
	f.Add([]byte("\x32\x86\x80\x02\x0a\x80\x80\x02"), []byte("\x10\x07"))
	f.Add([]byte("\x32\x84\x80\x02\x0a\x80\x80\x02"), []byte("\x0a\x01c"))
	f.Fuzz(func(t *testing.T, before, after []byte) {
		wire := slices.Concat(before, bytes.Repeat([]byte("data"), minBulk/4), after)
		for _, got := range []proto.Message{&berthv1.UploadVMDiskRequest{}, &berthv1.StreamFrame{}} {
			want := proto.Clone(got)
			wantErr, err := proto.Unmarshal(wire, want), Codec().Unmarshal(framesOf(wire), got)
			if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
				t.Fatalf("%T differs; errors %v and %v", got, err, wantErr)
			}
		}
	})
}
