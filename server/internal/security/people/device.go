package people

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// A device key shows that a client has completed a login of a user before. It grants no access: it
// only gives the client a limit of failed logins that no stranger can exhaust.

// newDeviceKey returns a device key, and creates the user's signing key if necessary.
func (a *account) newDeviceKey() string {
	if len(a.secrets.GetDeviceSigningKey()) == 0 {
		a.secrets.DeviceSigningKey = []byte(rand.Text())
	}
	return a.signDevice(rand.Text())
}

func (a *account) signDevice(nonce string) string {
	mac := hmac.New(sha256.New, a.secrets.GetDeviceSigningKey())
	mac.Write([]byte(nonce))
	return nonce + "." + hex.EncodeToString(mac.Sum(nil))
}

// knowsDevice reports whether newDeviceKey returned the key since the password was last set.
func (a *account) knowsDevice(key string) bool {
	nonce, _, _ := strings.Cut(key, ".")
	return len(a.secrets.GetDeviceSigningKey()) > 0 && hmac.Equal([]byte(key), []byte(a.signDevice(nonce)))
}

// setPassword replaces the password's hash and voids all device keys. It returns a new one.
func (a *account) setPassword(hash string) (deviceKey string) {
	a.secrets.PasswordHash, a.secrets.DeviceSigningKey = hash, nil
	return a.newDeviceKey()
}
