// Package nbd reads a disk and a dirty bitmap from QEMU's NBD server. Package qemu uses it for backups.
package nbd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"syscall"
)

// The numbers of the NBD protocol.
const (
	optionMagic, requestMagic, chunkMagic = 0x49484156454f5054, 0x25609513, 0x668e33ef

	flagFixedNewstyle, flagNoZeroes = 1, 2

	optionExportName, optionStructuredReply, optionSetMetaContext = 1, 8, 10
	replyAck, replyMetaContext                                    = 1, 4

	commandRead, commandBlockStatus = 0, 7
	// flagDontFragment keeps QEMU from looking for holes, which is not ordered with the guest's writes.
	flagDontFragment = 4

	chunkData, chunkBlockStatus, chunkError = 1, 5, 1 << 15
	flagDone                                = 1
	stateDirty                              = 1
)

const (
	// maxRead limits QEMU's buffer, which counts against the VM's memory.
	maxRead = 1 << 20
	// maxStatus is the length of the range that one request asks about.
	maxStatus  = 1 << 30
	maxPayload = 16 << 20
)

// Client is a connection to one export. It is not safe for concurrent use.
type Client struct {
	conn io.ReadWriter
	size int64
}

// Connect negotiates an export on conn. bitmap is the name of an exported dirty bitmap, or "".
func Connect(conn io.ReadWriter, export, bitmap string) (*Client, error) {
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
	if err := c.send(uint32(flags)); err != nil {
		return nil, err
	}
	if _, err := c.option(optionStructuredReply, nil); err != nil {
		return nil, err
	}
	if bitmap != "" {
		query := appendString(binary.BigEndian.AppendUint32(appendString(nil, export), 1), "qemu:dirty-bitmap:"+bitmap)
		if contexts, err := c.option(optionSetMetaContext, query); err != nil {
			return nil, err
		} else if contexts != 1 {
			return nil, fmt.Errorf("the NBD server has no bitmap %q", bitmap)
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
	c.size = info.Size
	return c, err
}

func appendString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}

func (c *Client) send(values ...any) (err error) {
	var b []byte
	for _, v := range values {
		if b, err = binary.Append(b, binary.BigEndian, v); err != nil {
			return err
		}
	}
	_, err = c.conn.Write(b)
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
		return errors.New("QEMU has closed the NBD connection")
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
	return c.send(uint64(optionMagic), option, appendString(nil, string(data)))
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

// request performs a command whose reply is one chunk of a type. read consumes the chunk's payload.
func (c *Client) request(flags, command uint16, offset int64, length uint32, want uint16, read func(length uint32) error) error {
	if err := c.send(uint32(requestMagic), flags, command, uint64(0), offset, length); err != nil {
		return err
	}
	for answered := false; ; {
		var chunk struct {
			Magic       uint32
			Flags, Type uint16
			_           uint64
			Length      uint32
		}
		err := c.receive(&chunk)
		switch {
		case err != nil:
		case chunk.Magic != chunkMagic:
			err = errInvalid
		case chunk.Type&chunkError != 0:
			var b []byte
			if b, err = c.payload(chunk.Length); err == nil {
				err = syscall.Errno(binary.BigEndian.Uint32(append(b, 0, 0, 0, 0))) // NBD uses the numbers of Linux
			}
		case chunk.Type == want && !answered:
			err, answered = read(chunk.Length), true
		case chunk.Length != 0 || !answered:
			err = errInvalid
		}
		if err != nil || chunk.Flags&flagDone != 0 {
			return err
		}
	}
}

// ReadAt implements io.ReaderAt for ranges within the export.
func (c *Client) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		part, start := p[n:min(len(p), n+maxRead)], offset+int64(n)
		err := c.request(flagDontFragment, commandRead, start, uint32(len(part)), chunkData, func(length uint32) error {
			var at int64
			if err := c.receive(&at); err != nil {
				return err
			} else if at != start || int(length) != 8+len(part) {
				return errInvalid
			}
			return c.receive(part)
		})
		if err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// Dirty calls emit with the dirty ranges of the bitmap, in ascending order. emit may call ReadAt.
func (c *Client) Dirty(emit func(offset, length int64) error) error {
	for offset := int64(0); offset < c.size; {
		var extents []byte
		err := c.request(0, commandBlockStatus, offset, uint32(min(c.size-offset, maxStatus)), chunkBlockStatus, func(length uint32) (err error) {
			if extents, err = c.payload(length); err == nil && (length < 12 || length%8 != 4) {
				return errInvalid
			}
			return err
		})
		if err != nil {
			return err
		}
		for extents = extents[4:]; len(extents) > 0 && offset < c.size; extents = extents[8:] { // after the context's ID
			length := min(int64(binary.BigEndian.Uint32(extents)), c.size-offset)
			if length == 0 {
				return errInvalid
			}
			if binary.BigEndian.Uint32(extents[4:])&stateDirty != 0 {
				if err := emit(offset, length); err != nil {
					return err
				}
			}
			offset += length
		}
	}
	return nil
}
