package berthv1

import "io"

// AppendTo writes the chunk to a file whose current length is at, filling any gap with zeros, and
// returns the new length.
func (x *CopyChunk) AppendTo(w io.Writer, at uint64) (uint64, error) {
	zeros := make([]byte, min(max(x.GetOffset(), at)-at, 64<<10))
	for at < x.GetOffset() {
		n, err := w.Write(zeros[:min(x.GetOffset()-at, uint64(len(zeros)))])
		at += uint64(n)
		if err != nil {
			return at, err
		}
	}
	n, err := w.Write(x.GetData())
	return at + uint64(n), err
}
