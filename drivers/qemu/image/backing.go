package image

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// BackingFormat returns the format of a qcow2's backing file, or "" if it has none. The format
// comes from the overlay's header, because probing would trust the content of a raw image.
func BackingFormat(path string) (string, error) {
	header, err := readHeader(path)
	if err != nil {
		return "", err
	}
	format, err := backingFormat(header)
	if err != nil {
		return "", fmt.Errorf("disk %s: %w", path, err)
	}
	return format, nil
}

func backingFormat(header []byte) (string, error) {
	const v2Length, v3Length, formatExtension = 72, 104, 0xe2792aca
	be, size := binary.BigEndian, uint64(len(header))
	if size < v3Length || string(header[:4]) != "QFI\xfb" {
		return "", errors.New("not a qcow2 image")
	}
	if be.Uint64(header[8:]) == 0 {
		return "", nil
	}
	at := uint64(v2Length)
	if be.Uint32(header[4:]) >= 3 {
		at = uint64(be.Uint32(header[100:]))
	}
	for at+8 <= size {
		kind, end := be.Uint32(header[at:]), at+8+uint64(be.Uint32(header[at+4:]))
		if kind == 0 || end > size {
			break
		}
		if format := string(header[at+8 : end]); kind == formatExtension && (format == "raw" || format == "qcow2") {
			return format, nil
		}
		at = (end + 7) &^ 7
	}
	return "", errors.New("the header does not name raw or qcow2 as the backing format")
}
