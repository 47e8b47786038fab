package dispatch

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"github.com/berthd/berth/internal/lib/flowcontrol"
)

// Codec is flowcontrol.Codec, extended to send a pre-encoded mem.Buffer and to receive into a
// *mem.Buffer. Sessions require it.
func Codec() encoding.CodecV2 { return codec{flowcontrol.Codec()} }

type codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if m, ok := v.(mem.Buffer); ok {
		return mem.BufferSlice{m}, nil
	}
	return c.CodecV2.Marshal(v)
}

// Unmarshal implements encoding.CodecV2. The receiver of a mem.Buffer must free it.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(*mem.Buffer)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	*m = data.MaterializeToBuffer(&wireBuffers)
	return nil
}
