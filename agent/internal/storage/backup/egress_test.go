package backup

import (
	"testing"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/testkit/egresstest"
)

func TestEgress(t *testing.T) {
	egresstest.Run(t, func(t *testing.T, p *egress.Policy) error {
		k := &Keeper{Places: []string{"http://" + egresstest.Host + "/"}, Egress: p}
		_, err := k.List(t.Context(), "", "default/web.web[0]/web")
		return err
	})
}
