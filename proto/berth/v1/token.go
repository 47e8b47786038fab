package berthv1

import "time"

// EndTime returns when the token was revoked or, if it was not, when it expires.
func (x *Token) EndTime() time.Time {
	if x.GetRevokeTime() != nil {
		return x.GetRevokeTime().AsTime()
	}
	return x.GetExpireTime().AsTime()
}

// ActiveAt reports whether the token is neither revoked nor expired at the given time.
func (x *Token) ActiveAt(now time.Time) bool {
	return x.GetRevokeTime() == nil && now.Before(x.GetExpireTime().AsTime())
}
