package network

import (
	"testing"

	"github.com/berthd/berth/internal/lib/reexec"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(StandbyHelper)
	m.Run()
}
