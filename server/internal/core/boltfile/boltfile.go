// Package boltfile opens the bbolt files that a server can rebuild, and whose damage must therefore not stop it.
//
// bbolt reports most damage by a panic or a memory fault, and may leave its locks held. A File returns ErrDamaged
// instead, and makes no further calls to bbolt.
package boltfile

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// ErrDamaged marks a file whose contents cannot be read.
var ErrDamaged = errors.New("the file is damaged")

// File is an open database. It is safe for concurrent use.
type File struct {
	// mu keeps transactions from waiting for the locks of a writer that has panicked.
	mu     sync.RWMutex
	db     *bbolt.DB
	handle *os.File
	damage atomic.Pointer[error]
}

// Open opens or creates a database. Without a path, it uses a temporary file that has no name.
func Open(path string) (*File, error) {
	f, temporary := &File{}, path == ""
	options := &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType, NoSync: temporary, NoGrowSync: temporary}
	options.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		if !temporary {
			f.handle, err = os.OpenFile(name, flag, mode)
		} else if f.handle, err = os.CreateTemp("", "berth-"); err == nil {
			err = os.Remove(f.handle.Name())
		}
		return f.handle, err
	}
	err := f.guard(func() (err error) { f.db, err = bbolt.Open(path, 0o600, options); return err })
	if err == nil {
		f.db.AllocSize = 1 << 20
		return f, nil
	}
	f.Close()
	if errors.As(err, new(syscall.Errno)) || errors.Is(err, bolterrors.ErrTimeout) || errors.Is(err, ErrDamaged) {
		return nil, err
	}
	return nil, fmt.Errorf("%w: %w", ErrDamaged, err) // bbolt has refused the contents
}

// guard calls use unless an earlier call has panicked.
func (f *File) guard(use func() error) (err error) {
	if err := f.Damage(); err != nil {
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("%w: %.200v", ErrDamaged, value)
			f.damage.Store(new(err))
		}
	}()
	return use()
}

// Damage returns the error of the transaction that has panicked, or nil.
func (f *File) Damage() error {
	if err := f.damage.Load(); err != nil {
		return *err
	}
	return nil
}

// View runs a read-only transaction.
func (f *File) View(read func(*bbolt.Tx) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.guard(func() error { return f.db.View(read) })
}

// Update runs a read-write transaction.
func (f *File) Update(write func(*bbolt.Tx) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.guard(func() error { return f.db.Update(write) })
}

// InUse returns the bytes of the file that are not free for new data.
func (f *File) InUse() (size int64, err error) {
	err = f.View(func(tx *bbolt.Tx) error {
		size = tx.Size() - int64(f.db.Stats().FreeAlloc)
		return nil
	})
	return size, err
}

// Close closes the database. After a panic it only closes the descriptor, and the file stays mapped.
func (f *File) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.db == nil || f.guard(f.db.Close) != nil { // every transaction has been synced
		_ = f.handle.Close() // it may be nil or closed
	}
}
