// Package backupfile reads and writes the header that turns a snapshot into a complete backup.
//
// A backup consists of, in order:
//   - the 8 bytes "BERTHBAK"
//   - the length of the wrapped keys (4 bytes, little endian)
//   - the wrapped keys: the server key file, encrypted with a passphrase in the age format
//   - the SHA-256 of the preceding bytes, which detects damage without the passphrase
//   - a snapshot file
package backupfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"

	"filippo.io/age"
)

const (
	magic   = "BERTHBAK"
	maxKeys = 1 << 20
	// maxWorkFactor limits scrypt's memory use to 1 GiB, whatever parameters a file specifies.
	maxWorkFactor = 20
)

// Errors of ReadHeader and Unwrap.
var (
	ErrDamaged    = errors.New("the keys in the backup are damaged or truncated")
	ErrPassphrase = errors.New("incorrect passphrase")
)

// Header returns the bytes that precede the snapshot.
func Header(keys []byte, passphrase string) ([]byte, error) {
	recipient, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return nil, err
	}
	var wrapped bytes.Buffer
	w, err := age.Encrypt(&wrapped, recipient)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(keys); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return frame(wrapped.Bytes()), nil
}

func frame(wrapped []byte) []byte {
	header := append(binary.LittleEndian.AppendUint32([]byte(magic), uint32(len(wrapped))), wrapped...)
	sum := sha256.Sum256(header)
	return append(header, sum[:]...)
}

// ReadHeader advances r to the snapshot and returns the wrapped keys. For any other kind of file,
// it consumes nothing and returns nil.
func ReadHeader(r *bufio.Reader) ([]byte, error) {
	const prefix = len(magic) + 4
	start, _ := r.Peek(prefix) // the snapshot reader reports short files and I/O errors
	if len(start) < prefix || !bytes.HasPrefix(start, []byte(magic)) {
		return nil, nil
	}
	size := binary.LittleEndian.Uint32(start[len(magic):])
	if size > maxKeys {
		return nil, ErrDamaged
	}
	header := make([]byte, prefix+int(size)+sha256.Size)
	wrapped := header[prefix:][:size]
	if _, err := io.ReadFull(r, header); err != nil || !bytes.Equal(header, frame(wrapped)) {
		return nil, ErrDamaged
	}
	return wrapped, nil
}

// Unwrap decrypts the result of ReadHeader.
func Unwrap(wrapped []byte, passphrase string) ([]byte, error) {
	identity, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, err
	}
	identity.SetMaxWorkFactor(maxWorkFactor)
	r, err := age.Decrypt(bytes.NewReader(wrapped), identity)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, ErrPassphrase
	}
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}
