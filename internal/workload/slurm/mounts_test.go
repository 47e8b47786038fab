package slurm

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckMounts(t *testing.T) {
	for list, want := range map[string]string{
		"/home/a/src:/workspace /data:/in:ro": "[/home/a/src:/workspace /data:/in:ro]",
		"/home/a /home/a:/home/a:rw":          "[]",
		"/data:ro":                            "[/data:/data:ro]",
		"/etc:/host":                          "not in a shared directory",
		"/home/../root:/x":                    "not in a shared directory",
		"/homework:/x":                        "not in a shared directory",
		"/data/set:/data/set:ro":              "overlaps",
		"/data:/home/a/in":                    "overlaps",
		"/data:/x /home:/x/y":                 "overlaps",
		"/data:/x/y /home:/x":                 "overlaps",
		"/data:/berth/chdir":                  "cannot be the target",
		"/data:/":                             "cannot be the target",
		"/data:/x:shared":                     "use SOURCE",
		"data:/x":                             "use SOURCE",
	} {
		if got := fmt.Sprint(CheckMounts(strings.Fields(list), []string{"/data", "/home"})); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", list, got, want)
		}
	}
}

func FuzzParseMount(f *testing.F) {
	f.Add("../a:/b/:ro")
	f.Fuzz(func(t *testing.T, text string) {
		if m, err := ParseMount(text, "/home/a"); err == nil {
			if again, err := ParseMount(m.String(), ""); err != nil || again != m {
				t.Errorf("%v is read back as %v, %v", m, again, err)
			}
		}
	})
}
