package history

import (
	"bytes"
	"encoding/csv"
	"slices"
	"strconv"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FuzzCSV checks that a name stays in its cell and starts no formula, whichever separator a spreadsheet assumes.
func FuzzCSV(f *testing.F) {
	for _, name := range []string{"alice", "=1+1", " +1", "-1", "@SUM(A1)", "\t=1", "\r=1", "a\n=1", "a;=1", `a",=1`, `"=1`, "\uff1d1", "\u00a0=1", "\xff"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		var out bytes.Buffer
		row := &berthv1.UsageRow{Name: name, User: &berthv1.Author{Name: name}, CpuHours: 1e21, Cost: new(0.5)}
		if err := writeCSV(&out, &berthv1.UsageAccounting{Rows: []*berthv1.UsageRow{row}}); err != nil {
			t.Fatal(err)
		}
		if text := out.String(); strings.ContainsAny(text, ";\t\r") || strings.Count(text, "\n") != 2 {
			t.Fatalf("a cell may be split: %q", text)
		}
		records, err := csv.NewReader(&out).ReadAll()
		if err != nil || len(records) != 2 {
			t.Fatal(records, err)
		}
		for _, cell := range records[1] {
			if strings.IndexAny(strings.TrimSpace(cell), "=+-@\uff1d") == 0 {
				t.Errorf("the cell %q is a formula", cell)
			}
		}
		cell := func(column string) string { return records[1][slices.Index(records[0], column)] }
		if cell("cost") != "0.500000" || cell("used_cpu_hours") != "" || strings.Contains(cell("cpu_hours"), "e") || name == "alice" && cell("user") != name {
			t.Errorf("wrong cells: %q", records[1])
		}
	})
}

func TestLatest(t *testing.T) {
	// The server has the items 5 to 1, and finds at most two in a call, or none.
	for limit, want := range map[uint][]int{0: {1, 2, 3, 4, 5}, 5: {1, 2, 3, 4, 5}, 3: {3, 4, 5}} {
		calls := 0
		got, more, _ := latest(limit, func(token string, size uint32) (page []int, next string, _ error) {
			done, _ := strconv.Atoi(token)
			for calls++; calls != 2 && len(page) < min(2, int(size)) && done < 5; done++ {
				page = append(page, 5-done)
			}
			if done < 5 {
				next = strconv.Itoa(done)
			}
			return page, next, nil
		})
		if !slices.Equal(got, want) || more != (len(want) < 5) {
			t.Errorf("limit %d: %v, more: %t", limit, got, more)
		}
	}
}

func TestHours(t *testing.T) {
	for value, want := range map[float64]string{0: "0", 0.001: "<0.01", 12.346: "12.35", 999.6: "1,000", 1234567: "1,234,567"} {
		if got := hours(value, 1); got != want {
			t.Errorf("%v: got %s, want %s", value, got, want)
		}
	}
}
