package identity

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// BlobTicket returns the ticket that lets the holder of a TLS key read a swarm's blob from the agent
// that owns key. fingerprint is the SHA-256 of that TLS key.
func BlobTicket(key, swarm, fingerprint []byte, expires time.Time) string {
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%x %x %d", swarm, fingerprint, expires.Unix())
	return fmt.Sprintf("%d.%x", expires.Unix(), mac.Sum(nil))
}

// ValidBlobTicket reports whether ticket is a result of BlobTicket that has not expired.
func ValidBlobTicket(ticket string, key, swarm, fingerprint []byte, now time.Time) bool {
	text, _, _ := strings.Cut(ticket, ".")
	expires, err := strconv.ParseInt(text, 10, 64)
	return err == nil && now.Unix() < expires && hmac.Equal([]byte(ticket), []byte(BlobTicket(key, swarm, fingerprint, time.Unix(expires, 0))))
}
