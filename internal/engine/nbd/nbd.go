// Package nbd is a client for QEMU's NBD servers. The driver qemu reads disks and dirty bitmaps with it, and
// the packages nbdfile and extents read and write volumes.
package nbd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// The commands and flags of a Request.
const (
	Read        = 0
	Write       = 1
	Flush       = 3
	WriteZeroes = 6
	FlagNoHole  = 2
)

// The other numbers of the NBD protocol.
const (
	optionMagic, requestMagic, replyMagic, chunkMagic = 0x49484156454f5054, 0x25609513, 0x67446698, 0x668e33ef

	flagFixedNewstyle, flagNoZeroes = 1, 2

	optionExportName, optionStructuredReply, optionSetMetaContext = 1, 8, 10
	replyAck, replyMetaContext                                    = 1, 4

	blockStatus                  = 7
	chunkBlockStatus, chunkError = 5, 1 << 15
	flagDone, flagOneExtent      = 1, 8
	stateDirty, stateZero        = 1, 2
)

// The metadata contexts of Connect. The name of an exported bitmap follows DirtyBitmap.
const (
	Allocation  = "base:allocation"
	DirtyBitmap = "qemu:dirty-bitmap:"
)

const (
	// maxRead limits QEMU's buffer, which counts against the VM's memory.
	maxRead = 1 << 20
	// maxStatus is the length of the range that one request asks about.
	maxStatus  = 1 << 30
	maxPayload = 16 << 20
)

// Request is a command for a range of an export.
type Request struct {
	Flags, Command uint16
	_              uint64 // the cookie
	Offset         uint64
	Length         uint32
}

// ServerError is the error in a reply, after which the connection is still usable. NBD uses the numbers of Linux.
type ServerError syscall.Errno

func (e ServerError) Error() string { return syscall.Errno(e).Error() }

// Client is a connection to one export. It is not safe for concurrent use.
type Client struct {
	conn net.Conn
	// Size is the size of the export in bytes.
	Size int64
}

// Close closes the connection.
func (c *Client) Close() error { return c.conn.Close() }

// Connect negotiates an export on conn. With a metadata context, the client supports only Dirty,
// NonZero or Find. Without one, it supports the other methods.
func Connect(conn net.Conn, export, metadata string) (*Client, error) {
	c := &Client{conn: conn}
	var greeting struct {
		_, Magic uint64
		Flags    uint16
	}
	if err := c.receive(&greeting); err != nil {
		return nil, err
	}
	const flags = flagFixedNewstyle | flagNoZeroes
	if greeting.Magic != optionMagic || greeting.Flags&flags != flags {
		return nil, errors.New("the NBD server does not support the fixed newstyle negotiation")
	}
	if err := c.send(nil, uint32(flags)); err != nil {
		return nil, err
	}
	// With structured replies, a read would look for holes, which QEMU does not order with a guest's writes.
	if metadata != "" {
		if _, err := c.option(optionStructuredReply, nil); err != nil {
			return nil, err
		}
		query := appendString(binary.BigEndian.AppendUint32(appendString(nil, export), 1), metadata)
		if contexts, err := c.option(optionSetMetaContext, query); err != nil {
			return nil, err
		} else if contexts != 1 {
			return nil, fmt.Errorf("the NBD server has no metadata context %q", metadata)
		}
	}
	var info struct {
		Size int64
		_    uint16
	}
	err := c.sendOption(optionExportName, []byte(export))
	if err == nil {
		err = c.receive(&info)
	}
	c.Size = info.Size
	return c, err
}

func appendString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}

// send writes values, followed by data.
func (c *Client) send(data []byte, values ...any) (err error) {
	var b []byte
	for _, v := range values {
		if b, err = binary.Append(b, binary.BigEndian, v); err != nil {
			return err
		}
	}
	_, err = (&net.Buffers{b, data}).WriteTo(c.conn)
	return err
}

// receive never returns io.EOF, which a caller could take for the end of the disk.
func (c *Client) receive(v any) (err error) {
	if b, ok := v.([]byte); ok {
		_, err = io.ReadFull(c.conn, b)
	} else {
		err = binary.Read(c.conn, binary.BigEndian, v)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the NBD server has closed the connection")
	}
	return err
}

func (c *Client) payload(length uint32) ([]byte, error) {
	if length > maxPayload {
		return nil, errInvalid
	}
	b := make([]byte, length)
	return b, c.receive(b)
}

var errInvalid = errors.New("invalid NBD reply")

func (c *Client) sendOption(option uint32, data []byte) error {
	return c.send(data, uint64(optionMagic), option, uint32(len(data)))
}

// option negotiates an option, and returns the number of metadata contexts in the replies.
func (c *Client) option(option uint32, data []byte) (contexts int, err error) {
	for err = c.sendOption(option, data); err == nil; contexts++ {
		var reply struct {
			_            [12]byte
			Type, Length uint32
		}
		if err = c.receive(&reply); err == nil {
			data, err = c.payload(reply.Length)
		}
		if err != nil || reply.Type == replyAck {
			break
		} else if reply.Type != replyMetaContext {
			return 0, fmt.Errorf("the NBD server refused option %d: %.200q", option, data)
		}
	}
	return contexts, err
}

// Do performs a request. data is the payload of a write, or receives that of a read.
func (c *Client) Do(q Request, data []byte) error {
	var in, out []byte
	if q.Command == Read {
		in = data
	} else {
		out = data
	}
	if err := c.Send(q, out); err != nil {
		return err
	}
	return c.Await(in)
}

// Send begins a request, with the payload of a write. Each needs a call of Await. The server may complete requests in any
// order, so a read must be the only one in flight.
func (c *Client) Send(q Request, data []byte) error { return c.send(data, uint32(requestMagic), q) }

// Await receives the reply to one request. in receives the payload of a read.
func (c *Client) Await(in []byte) error {
	var reply struct {
		Magic, Error uint32
		_            uint64
	}
	switch err := c.receive(&reply); {
	case err != nil:
		return err
	case reply.Magic != replyMagic:
		return errInvalid
	case reply.Error != 0:
		return ServerError(reply.Error)
	}
	return c.receive(in)
}

// ReadAt implements io.ReaderAt for ranges within the export.
func (c *Client) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		part := p[n:min(len(p), n+maxRead)]
		if err := c.Do(Request{Command: Read, Offset: uint64(offset) + uint64(n), Length: uint32(len(part))}, part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// status returns the extents of the metadata context that start at an offset. Each is a length and a state, of four bytes each.
func (c *Client) status(offset int64, flags uint16) (extents []byte, err error) {
	err = c.send(nil, uint32(requestMagic), Request{Flags: flags, Command: blockStatus, Offset: uint64(offset), Length: uint32(min(c.Size-offset, maxStatus))})
	for done := false; err == nil && !done; {
		var chunk struct {
			Magic       uint32
			Flags, Type uint16
			_           uint64
			Length      uint32
		}
		if err := c.receive(&chunk); err != nil {
			return nil, err
		} else if chunk.Magic != chunkMagic {
			return nil, errInvalid
		}
		var b []byte
		switch b, err = c.payload(chunk.Length); {
		case err != nil:
		case chunk.Type&chunkError != 0 && len(b) >= 4:
			err = fmt.Errorf("reading the status of blocks: %w", syscall.Errno(binary.BigEndian.Uint32(b)))
		case chunk.Type == chunkBlockStatus && extents == nil && len(b) >= 12 && len(b)%8 == 4:
			extents = b[4:] // after the context's ID
		case len(b) != 0 || extents == nil:
			err = errInvalid
		}
		done = chunk.Flags&flagDone != 0
	}
	return extents, err
}

// Dirty calls emit with the dirty ranges of the bitmap, in ascending order.
func (c *Client) Dirty(emit func(offset, length int64) error) error {
	return c.ranges(stateDirty, stateDirty, emit)
}

// NonZero calls emit, in ascending order, with the ranges that Allocation does not report as zeros.
func (c *Client) NonZero(emit func(offset, length int64) error) error {
	return c.ranges(stateZero, 0, emit)
}

// Find returns the first offset, from the given one, that Allocation reports as zeros or, without zeros, as anything
// else. It returns Size if there is none.
func (c *Client) Find(offset int64, zeros bool) (int64, error) {
	for offset < c.Size {
		extent, err := c.status(offset, flagOneExtent)
		if err != nil {
			return 0, err
		}
		length, state := binary.BigEndian.Uint32(extent), binary.BigEndian.Uint32(extent[4:])
		if length == 0 {
			return 0, errInvalid
		} else if isZero := state&stateZero != 0; isZero == zeros {
			return offset, nil
		}
		offset += int64(length)
	}
	return c.Size, nil
}

func (c *Client) ranges(mask, state uint32, emit func(offset, length int64) error) error {
	for offset := int64(0); offset < c.Size; {
		extents, err := c.status(offset, 0)
		if err != nil {
			return err
		}
		for ; len(extents) > 0 && offset < c.Size; extents = extents[8:] {
			length := min(int64(binary.BigEndian.Uint32(extents)), c.Size-offset)
			if length == 0 {
				return errInvalid
			}
			if binary.BigEndian.Uint32(extents[4:])&mask == state {
				if err := emit(offset, length); err != nil {
					return err
				}
			}
			offset += length
		}
	}
	return nil
}
