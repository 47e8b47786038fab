package historykind

import (
	"fmt"
	"unicode"
	"unicode/utf8"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The limits of Prices.
const (
	maxPrice    = 1e9
	maxCurrency = 16
)

// Prices is the kind "prices".
var Prices = &resource.Kind[*berthv1.Prices]{
	Info: resource.Info{
		Name: "prices", Description: "What allocated resources cost in usage reports.",
		Scope: resource.Cluster, FixedName: "default", Since: 4, Read: "cluster-read", Write: "cluster-write",
	},
	Example: &berthv1.Prices{Currency: "EUR", CpuHour: 0.02, MemoryGibHour: 0.003, GpuHour: 2, StorageGibMonth: 0.05, AddressHour: 0.004},
	Validate: func(p *berthv1.Prices) error {
		for _, r := range p.GetCurrency() {
			if !unicode.IsLetter(r) && !unicode.Is(unicode.Sc, r) || utf8.RuneCountInString(p.GetCurrency()) > maxCurrency {
				return resource.Invalid("currency", "the currency must be at most %d letters or currency symbols", maxCurrency)
			}
		}
		fields := []string{"cpu_hour", "memory_gib_hour", "gpu_hour", "storage_gib_month", "address_hour"}
		for i, price := range []float64{p.GetCpuHour(), p.GetMemoryGibHour(), p.GetGpuHour(), p.GetStorageGibMonth(), p.GetAddressHour()} {
			if !(price >= 0 && price <= maxPrice) {
				return resource.Invalid(fields[i], "a price must be between 0 and %d", int(maxPrice))
			}
		}
		return nil
	},
	Columns: []resource.Column[*berthv1.Prices]{
		{Title: "currency", Value: (*berthv1.Prices).GetCurrency},
		{Title: "cpu hour", Value: func(p *berthv1.Prices) string { return fmt.Sprint(p.GetCpuHour()) }},
		{Title: "gpu hour", Value: func(p *berthv1.Prices) string { return fmt.Sprint(p.GetGpuHour()) }},
	},
}
