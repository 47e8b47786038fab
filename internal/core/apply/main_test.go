package apply_test

import (
	"testing"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/server"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(server.Helpers...)
	m.Run()
}
