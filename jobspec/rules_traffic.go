package jobspec

import (
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxTrafficSteps = 20
	// The leader keeps an instance's request counts for an hour after its last request.
	minStepInterval, maxStepInterval = time.Second, time.Hour
)

// traffic checks the traffic block of an update strategy.
func (c *checker) traffic(u *berthv1.UpdateStrategy, path string) {
	t := u.GetTraffic()
	if t == nil {
		return
	}
	if strings.Trim(u.GetCanary(), "0%") == "" {
		c.add(path, `set canary = "1" in the update block`, "traffic needs canaries")
	}
	steps := t.GetSteps()
	for i, percent := range steps {
		if percent == 0 || percent > 100 || i > 0 && percent <= steps[i-1] {
			c.add(path+".steps", "use a list such as [5, 25, 50]", "steps must be increasing percentages from 1 to 100")
			break
		}
	}
	if len(steps) > maxTrafficSteps {
		c.add(path+".steps", "", "there are %d steps; the limit is %d", len(steps), maxTrafficSteps)
	}
	if len(steps) > 0 && steps[0] == 100 {
		c.add(path+".steps", "start with a smaller step", "at 100 percent, no stable instance gets requests to compare with")
	}
	if d := t.GetInterval().AsDuration(); t.GetInterval() != nil && (d < minStepInterval || d > maxStepInterval) {
		c.add(path+".interval", "", "interval must be between 1s and 1h")
	}
	if points := t.GetMaxErrorIncrease(); !(points >= 0 && points <= 100) {
		c.add(path+".max_error_increase", "", "max_error_increase must be between 0 and 100 percentage points")
	}
	if ratio := t.GetMaxLatencyRatio(); ratio != 0 && !(ratio >= 1 && ratio <= 1000) {
		c.add(path+".max_latency_ratio", "use 1.2 to allow 20% more", "max_latency_ratio must be between 1 and 1000")
	}
}
