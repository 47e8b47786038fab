// Package password hashes and verifies passwords with Argon2id. A Hasher bounds the memory and the
// cores that concurrent hashes use. Package people calls it.
package password

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/argon2"
	"golang.org/x/text/unicode/norm"

	"github.com/berthd/berth/problem"
)

// The cost of a hash. Verify accepts only these values, so that no stored hash needs more memory.
const (
	memoryKiB = 19 << 10
	passes    = 2
	saltBytes = 16
	keyBytes  = 32
)

const (
	// MaxBytes is the length of the longest password.
	MaxBytes      = 1024
	minCharacters = 12
	minDistinct   = 5
	// maxWaiting bounds the calls that wait for a Hasher.
	maxWaiting = 64
)

var prefix = fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=1$", argon2.Version, memoryKiB, passes)

// Check returns an error if a user may not choose the password.
func Check(field, password, username string) error {
	characters := []rune(password)
	slices.Sort(characters)
	switch {
	case len(characters) < minCharacters:
		return problem.New(problem.Invalid, field, "the password is shorter than %d characters", minCharacters).WithRemedy("use several unrelated words")
	case len(password) > MaxBytes:
		return problem.New(problem.Invalid, field, "the password is longer than %d bytes", MaxBytes)
	case len(slices.Compact(characters)) < minDistinct || strings.ReplaceAll(strings.ToLower(password), username, "") == "":
		return problem.New(problem.Invalid, field, "the password repeats the user's name or a few characters").WithRemedy("use several unrelated words")
	}
	return nil
}

// Hasher computes one hash at a time. It is safe for concurrent use.
type Hasher struct {
	admitted, running chan struct{}
}

// NewHasher returns a Hasher.
func NewHasher() *Hasher {
	return &Hasher{admitted: make(chan struct{}, 1+maxWaiting), running: make(chan struct{}, 1)}
}

// Hash returns the hash of a password in the PHC string format.
func (h *Hasher) Hash(ctx context.Context, password string) (string, error) {
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // never fails
	return h.hash(ctx, password, salt)
}

// Verify reports whether a password has the hash. An empty or invalid hash matches no password, and
// takes as long.
func (h *Hasher) Verify(ctx context.Context, password, hash string) (bool, error) {
	encoded, _, _ := strings.Cut(strings.TrimPrefix(hash, prefix), "$")
	salt, _ := base64.RawStdEncoding.DecodeString(encoded) // an invalid salt yields another hash
	computed, err := h.hash(ctx, password, salt)
	return err == nil && subtle.ConstantTimeCompare([]byte(computed), []byte(hash)) == 1, err
}

func (h *Hasher) hash(ctx context.Context, password string, salt []byte) (string, error) {
	select {
	case h.admitted <- struct{}{}:
		defer func() { <-h.admitted }()
	default:
		return "", problem.New(problem.Exhausted, "", "too many logins are in progress").WithRemedy("retry in a few seconds")
	}
	select {
	case h.running <- struct{}{}:
		defer func() { <-h.running }()
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	// Keyboards encode accented letters in different ways.
	key := argon2.IDKey([]byte(norm.NFKC.String(password)), salt, passes, memoryKiB, 1, keyBytes)
	return prefix + base64.RawStdEncoding.EncodeToString(salt) + "$" + base64.RawStdEncoding.EncodeToString(key), nil
}
