package replay

import "math"

// Percent is the maximum of the curves' x axis, which is the GPU demand in percent of capacity.
const Percent = 130

// curve averages values by the percentage of GPU capacity that has been requested.
type curve struct {
	sum   [Percent + 1]float64
	count [Percent + 1]int
}

// add records a value after a pod has arrived.
func (c *curve) add(arrived, capacity int64, y float64) {
	if x := int(math.RoundToEven(100 * float64(arrived) / float64(capacity))); x <= Percent {
		c.sum[x] += y
		c.count[x]++
	}
}

// points returns the averages. A point without data takes the value of the nearest lower point
// with data or, if there is none, of the nearest higher point.
func (c *curve) points() []float64 {
	out := make([]float64, Percent+1)
	for x := range out {
		at := x
		for at >= 0 && c.count[at] == 0 {
			at--
		}
		if at < 0 {
			for at = x; at <= Percent && c.count[at] == 0; {
				at++
			}
		}
		if at <= Percent {
			out[x] = hundredths(c.sum[at] / float64(c.count[at]))
		}
	}
	return out
}

func hundredths(x float64) float64 { return math.Round(100*x) / 100 }
