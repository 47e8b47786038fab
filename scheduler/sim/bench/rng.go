package bench

// rng is a splitmix64 generator (Steele et al., 2014). Its output is the same on every platform
// and Go version.
type rng struct{ state uint64 }

func (d *rng) next() uint64 {
	d.state += 0x9e3779b97f4a7c15
	z := d.state
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// below returns a number from 0 to n-1. The modulo bias is negligible for small n.
func (d *rng) below(n int) int { return int(d.next() % uint64(n)) }

// between returns a number from lo to hi, inclusive.
func (d *rng) between(lo, hi int) int { return lo + d.below(hi-lo+1) }
