package volumes

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Each of three sources whose backups always overlap gets to delete, and their backups continue meanwhile.
func TestOverlappingBackupsAreThinned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, end := New(Config{}), time.Now().Add(overdueAge+10*time.Minute)
		var running atomic.Int32
		var wg sync.WaitGroup
		for i, source := range []string{"a", "b", "c"} {
			wg.Go(func() {
				backups, thinned := 0, 0
				for time.Sleep(time.Duration(i) * 10 * time.Second); time.Now().Before(end); backups++ {
					_ = m.InTurn(t.Context(), &berthv1.BackupAccess{}, "shop", source, func() (deferred bool, _ error) {
						running.Add(1)
						defer running.Add(-1)
						time.Sleep(40 * time.Second)
						if deferred = running.Load() > 1; !deferred && time.Now().Before(end) {
							thinned++
						}
						return deferred, nil
					})
				}
				if thinned == 0 || backups < 90 {
					t.Errorf("%s was thinned by %d of its %d backups", source, thinned, backups)
				}
			})
		}
		wg.Wait()
	})
}
