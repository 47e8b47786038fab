package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A secret is "berth_ID_KEYCRC" in hexadecimal. The prefix lets secret scanners find it, and the
// checksum distinguishes a mistyped token from a token of another cluster.
const (
	secretPrefix = "berth_"
	idBytes      = 8
	keyBytes     = 24
	checksumLen  = 8
	secretLen    = len(secretPrefix) + 2*idBytes + 1 + 2*keyBytes + checksumLen
)

// MaxTTL is the longest lifetime of a token.
const MaxTTL = 10 * 365 * 24 * time.Hour

// NewToken returns a token and its secret.
func NewToken(name string, policies []string, ttl time.Duration) (*berthv1.Token, string, error) {
	if ttl <= 0 || ttl > MaxTTL {
		return nil, "", problem.New(problem.Invalid, "ttl", "invalid token lifetime %s", ttl).
			WithRemedy("use a positive duration of at most %.0fh", MaxTTL.Hours())
	}
	var random [idBytes + keyBytes]byte
	_, _ = rand.Read(random[:]) // never fails
	id := fmt.Sprintf("%x", random[:idBytes])
	secret := withChecksum(fmt.Sprintf("%s%s_%x", secretPrefix, id, random[idBytes:]))
	hash := sha256.Sum256([]byte(secret))
	now := time.Now()
	return &berthv1.Token{
		Id: id, Name: name, Policies: policies, SecretHash: hash[:],
		CreateTime: timestamppb.New(now), ExpireTime: timestamppb.New(now.Add(ttl)),
	}, secret, nil
}

func withChecksum(s string) string { return fmt.Sprintf("%s%08x", s, crc32.ChecksumIEEE([]byte(s))) }

// TokenID returns the ID in a secret. Its errors never quote the secret.
func TokenID(secret string) (string, error) {
	var cause string
	switch {
	case !strings.HasPrefix(secret, secretPrefix):
		cause = fmt.Sprintf("an API token starts with %q", secretPrefix)
	case len(secret) != secretLen:
		cause = fmt.Sprintf("the token has %d characters instead of %d", len(secret), secretLen)
	case withChecksum(secret[:secretLen-checksumLen]) != secret:
		cause = "the checksum does not match"
	default:
		return secret[len(secretPrefix):][:2*idBytes], nil
	}
	return "", problem.New(problem.Unauthenticated, "", "malformed token: %s", cause).
		WithRemedy("copy the whole secret that `berth token create` printed")
}

// Matches reports whether secret belongs to t, which may be nil.
func Matches(t *berthv1.Token, secret string) bool {
	hash := sha256.Sum256([]byte(secret))
	return subtle.ConstantTimeCompare(hash[:], t.GetSecretHash()) == 1
}
