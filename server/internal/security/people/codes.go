package people

import (
	"bytes"
	"crypto/rand"
	"crypto/subtle"
	"image/png"
	"slices"
	"strings"
	"time"

	"github.com/pquerna/otp"
	"github.com/pquerna/otp/totp"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// issuer names the cluster in authenticators.
	issuer     = "Berth"
	totpPeriod = 30 // seconds
	qrPixels   = 240

	recoveryCodes   = 10
	recoveryCodeLen = 16 // Base32 characters: 80 bits
)

func canonicalCode(code string) string {
	return strings.ToUpper(strings.NewReplacer(" ", "", "-", "").Replace(strings.TrimSpace(code)))
}

// newTOTP generates a key with the parameters that every authenticator app supports.
func newTOTP(username string) (*berthv1.StartSecondFactorResponse, error) {
	key, err := totp.Generate(totp.GenerateOpts{Issuer: issuer, AccountName: username, Period: totpPeriod})
	if err != nil {
		return nil, err
	}
	code, err := key.Image(qrPixels, qrPixels)
	if err != nil {
		return nil, err
	}
	var encoded bytes.Buffer
	err = png.Encode(&encoded, code)
	return &berthv1.StartSecondFactorResponse{TotpKey: key.Secret(), TotpUrl: key.URL(), TotpPng: encoded.Bytes()}, err
}

// useTOTP reports whether a code belongs to the current time step or an adjacent one, and is later
// than the last accepted code. It then records the step.
func useTOTP(secret *berthv1.SecondFactorSecret, code string) bool {
	now := time.Now().Unix() / totpPeriod
	for step := max(now-1, secret.GetTotpStep()+1); step <= now+1; step++ {
		options := totp.ValidateOpts{Period: totpPeriod, Digits: otp.DigitsSix, Algorithm: otp.AlgorithmSHA1}
		if ok, _ := totp.ValidateCustom(canonicalCode(code), secret.GetTotpKey(), time.Unix(step*totpPeriod, 0), options); ok {
			secret.TotpStep = step
			return true
		}
	}
	return false
}

// newRecoveryCodes replaces the user's recovery codes.
func (a *account) newRecoveryCodes() (codes []string) {
	a.secrets.RecoveryHashes = nil
	for range recoveryCodes {
		code := rand.Text()[:recoveryCodeLen]
		a.secrets.RecoveryHashes = append(a.secrets.RecoveryHashes, digest(code))
		codes = append(codes, strings.ToLower(code[:4]+"-"+code[4:8]+"-"+code[8:12]+"-"+code[12:]))
	}
	return codes
}

// useRecoveryCode reports whether a canonical code is unused, and then deletes it.
func (a *account) useRecoveryCode(code string) bool {
	before := len(a.secrets.GetRecoveryHashes())
	a.secrets.RecoveryHashes = slices.DeleteFunc(a.secrets.RecoveryHashes, func(hash []byte) bool { return subtle.ConstantTimeCompare(hash, digest(code)) == 1 })
	return len(a.secrets.GetRecoveryHashes()) < before
}
