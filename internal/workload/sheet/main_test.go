package sheet_test

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/programtest"
	"github.com/berthd/berth/internal/workload/sheet/xlsx"
)

func TestMain(m *testing.M) { programtest.RunAsTools(m, xlsx.Helper) }
