package external

// maxLostClaims limits the number of lost claims that are remembered.
const maxLostClaims = 4096

type claimKey struct{ lease, evalID string }

// lostClaims records why the most recent claims were lost.
type lostClaims struct {
	reasons map[claimKey]string
	order   []claimKey
}

func newLostClaims() lostClaims { return lostClaims{reasons: map[claimKey]string{}} }

func (l *lostClaims) add(lease, evalID, reason string) {
	key := claimKey{lease, evalID}
	if _, ok := l.reasons[key]; !ok {
		if len(l.order) == maxLostClaims {
			delete(l.reasons, l.order[0])
			l.order = l.order[1:]
		}
		l.order = append(l.order, key)
	}
	l.reasons[key] = reason
}
