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

func (g *lostClaims) add(lease, evalID, reason string) {
	key := claimKey{lease, evalID}
	if _, known := g.reasons[key]; !known {
		if len(g.order) == maxLostClaims {
			delete(g.reasons, g.order[0])
			g.order = g.order[1:]
		}
		g.order = append(g.order, key)
	}
	g.reasons[key] = reason
}
