package manager_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/testkit/cephtest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BenchmarkClone compares the median times to clone disks that are full of 32 MiB and 320 MiB of data.
func BenchmarkClone(b *testing.B) {
	b.Run("reflink", func(b *testing.B) { benchmarkClone(b, xfsPool(b)) })
	b.Run("rbd", func(b *testing.B) { benchmarkClone(b, cephtest.Start(b).Access("fast")) })
}

func benchmarkClone(b *testing.B, pool *berthv1.PoolAccess) {
	servers := &storagetest.Servers{Qcow2: true}
	n := storagetest.NewNode(b, servers, nil)
	var sources [2]*berthv1.VolumeAccess
	for i, mib := range []int{32, 320} {
		sources[i] = servers.Volume(pool, &berthv1.VolumeSpec{SizeMib: uint64(mib), Content: "disk"})
		if _, err := n.Fill(b.Context(), sources[i], func(path string) error {
			_, err := storage.Run(b.Context(), "dd", "if=/dev/urandom", "of="+path, "bs=1M", "count="+strconv.Itoa(mib), "iflag=fullblock", "conv=notrunc")
			return err
		}); err != nil {
			b.Fatal(err)
		}
	}
	var times [2][]float64
	for b.Loop() {
		for i, source := range sources {
			start := time.Now()
			n.Order(&berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create, Access: servers.Volume(pool, &berthv1.VolumeSpec{Content: "disk"}), Source: source})
			times[i] = append(times[i], time.Since(start).Seconds()*1000)
		}
	}
	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	b.ReportMetric(median(times[0]), "ms-32MiB")
	b.ReportMetric(median(times[1]), "ms-320MiB")
	b.ReportMetric(median(times[1])/median(times[0]), "x-tenth")
}
