package history

import (
	"encoding/csv"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var csvHeader = []string{
	"since", "until", "project", "project_id", "user", "user_id", "kind", "name",
	"cpu_hours", "memory_gib_hours", "gpu_hours", "storage_gib_hours", "address_hours",
	"used_cpu_hours", "used_memory_gib_hours", "used_gpu_hours", "idle_gpu_hours", "used_storage_gib_hours", "cost", "currency",
}

// writeCSV writes a report without its total, so that a column's sum is right. An unknown figure is an empty cell.
func writeCSV(out io.Writer, report *berthv1.UsageAccounting) error {
	records := [][]string{csvHeader}
	for _, r := range report.GetRows() {
		record := []string{report.GetSince().AsTime().Format(time.RFC3339), report.GetUntil().AsTime().Format(time.RFC3339)}
		for _, text := range []string{r.GetNamespace(), r.GetNamespaceId(), r.GetUser().GetName(), r.GetUser().GetId(), r.GetKind(), r.GetName()} {
			record = append(record, inert(text))
		}
		for _, value := range []*float64{
			&r.CpuHours, &r.MemoryGibHours, &r.GpuHours, &r.StorageGibHours, &r.AddressHours,
			r.UsedCpuHours, r.UsedMemoryGibHours, r.UsedGpuHours, r.IdleGpuHours, r.UsedStorageGibHours, r.Cost,
		} {
			if record = append(record, ""); value != nil {
				record[len(record)-1] = strconv.FormatFloat(*value, 'f', 6, 64)
			}
		}
		records = append(records, append(record, inert(report.GetPrices().GetCurrency())))
	}
	return csv.NewWriter(out).WriteAll(records)
}

// formulaStarts has the characters with which spreadsheets start a formula, and their full-width forms.
const formulaStarts = "=+-@\uff1d\uff0b\uff0d\uff20"

// inert returns text that no spreadsheet evaluates. A spreadsheet whose separator is the semicolon splits a cell there,
// so semicolons are replaced like line breaks and tabs.
func inert(text string) string {
	text = strings.Map(func(r rune) rune {
		if r == ';' || !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
	if strings.IndexAny(strings.TrimLeft(text, ` "`), formulaStarts) == 0 {
		return "'" + text
	}
	return text
}
