package cron

import (
	"strings"
	"testing"
	"time"
)

func TestSundayAsSeven(t *testing.T) {
	for field, want := range map[string]string{
		"7": "Sun", "1,7": "Mon Sun", "5-7": "Fri Sat Sun", "SAT-SUN": "Sat Sun", "sun-sun": "Sun",
		"1-7/2": "Mon Wed Fri Sun", "2-7/2": "Tue Thu Sat", "0-7": "Mon Tue Wed Thu Fri Sat Sun",
	} {
		s, err := Parse([]string{"0 12 * * " + field}, "")
		if err != nil {
			t.Fatal(err)
		}
		var days []string
		for _, at := range s.Newest(reference, reference.Add(7*24*time.Hour), 7) {
			days = append(days, at.Format("Mon"))
		}
		if got := strings.Join(days, " "); got != want {
			t.Errorf("%s runs on %s, want %s", field, got, want)
		}
	}
}

func TestCrontabForms(t *testing.T) {
	for expression, want := range map[string]string{
		"00 09 01 01 07":           "",
		"@DAILY":                   "",
		"0 0 * JAN Mon-FRI":        "",
		"@reboot":                  "sysbatch",
		"0 0 * * 1-5 /usr/bin/foo": "a command",
	} {
		if err := Check(expression); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", expression, err, want)
		}
	}
}
