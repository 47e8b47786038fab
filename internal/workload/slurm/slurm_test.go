package slurm

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90": 90 * time.Minute, "1:01": 2 * time.Minute, "2:03:00": 123 * time.Minute, "1-2": 26 * time.Hour,
		"1-0:30": 24*time.Hour + 30*time.Minute, "0-00:00:01": time.Minute, "UNLIMITED": 0,
	} {
		if got, err := ParseTime(text); got != want || err != nil {
			t.Errorf("ParseTime(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestParseMemory(t *testing.T) {
	for text, want := range map[string]uint64{"500": 500, "64G": 65536, "128GB": 131072, "2g": 2048, "1T": 1 << 20, "1K": 1} {
		if got, err := ParseMemory(text); got != want || err != nil {
			t.Errorf("ParseMemory(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestListsExpand(t *testing.T) {
	if names, _ := ExpandHosts("gpu[08-10,3],r[1-2]n"); strings.Join(names, " ") != "gpu08 gpu09 gpu10 gpu3 r1n r2n" {
		t.Errorf("hosts: %q", names)
	}
	if tasks, limit, _ := ParseArray("9,1-7:3%2"); !slices.Equal(tasks, []uint32{1, 4, 7, 9}) || limit != 2 {
		t.Errorf("array: %v, limit %d", tasks, limit)
	}
}

func TestFilePatterns(t *testing.T) {
	f := FileFields{JobID: 9, ArrayID: 7, ArrayTask: 2, Name: "a%j"}
	for pattern, want := range map[string]string{"%x-%j.out": "/w/a%j-9.out", "/l/%A_%3a%%": "/l/7_002%", `\%j`: "/w/%j", "": ""} {
		if got := f.Path("/w", pattern); got != want {
			t.Errorf("Path(%q) = %q, want %q", pattern, got, want)
		}
	}
}

// FuzzValues checks that every accepted value is read back from its formatted form.
func FuzzValues(f *testing.F) {
	for _, seed := range []string{"1-2:03:04", "64G", "1,4-10:2%3", "n[01-03,7],x,n9,n10", "a[1-2]b[3]", "0-4000000", "[", "90"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if d, err := ParseTime(text); err == nil {
			if again, err := ParseTime(FormatTime(d, false)); again != d || err != nil {
				t.Errorf("time %v became %v, %v", d, again, err)
			}
		}
		if mib, err := ParseMemory(text); err == nil && mib < 1e12 {
			if again, err := ParseMemory(FormatMemory(mib)); again != mib || err != nil {
				t.Errorf("size %v became %v, %v", mib, again, err)
			}
		}
		if tasks, limit, err := ParseArray(text); err == nil {
			if again, n, err := ParseArray(FormatArray(tasks, limit)); !slices.Equal(again, tasks) || n != limit || err != nil {
				t.Errorf("array %v became %v, %v", tasks, again, err)
			}
		}
		if names, err := ExpandHosts(text); err == nil && len(text) < 200 {
			if again, err := ExpandHosts(CompressHosts(names)); !slices.Equal(again, names) || err != nil {
				t.Errorf("hosts %q became %q, %v", names, again, err)
			}
		}
	})
}
