package recurring

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

func at(t *testing.T, text string) time.Time {
	t.Helper()
	parsed, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

func recurs(begin, end, zone string) *berthv1.Reservation {
	return &berthv1.Reservation{Schedule: &berthv1.ReservationSchedule{Begin: begin, End: end, TimeZone: zone}}
}

func TestPeriods(t *testing.T) {
	for name, c := range map[string]struct{ begin, end, zone, now, start, stop, want string }{
		"spring night is short": {"0 20 * * *", "0 8 * * *", "Europe/Berlin", "2027-03-27 12:00", "", "", "03-27 19:00 to 03-28 06:00, 03-28 18:00 to 03-29 06:00"},
		"autumn night is long":  {"0 20 * * *", "0 8 * * *", "Europe/Berlin", "2027-10-30 23:00", "", "", "10-30 18:00 to 10-31 07:00, 10-31 19:00 to 11-01 07:00"},
		"weekend":               {"0 20 * * 1-5", "0 8 * * 1-5", "", "2027-01-03 12:00", "", "", "01-01 20:00 to 01-04 08:00, 01-04 20:00 to 01-05 08:00"},
		"extra ends":            {"0 8 * * 1-5", "0 20 * * *", "", "2027-01-02 12:00", "", "", "01-04 08:00 to 01-04 20:00, 01-05 08:00 to 01-05 20:00"},
		"at an end":             {"0 8 * * *", "0 20 * * *", "", "2027-01-02 20:00", "", "", "01-03 08:00 to 01-03 20:00, 01-04 08:00 to 01-04 20:00"},
		"skipped period":        {"15 2 * * *", "45 2 * * *", "Europe/Berlin", "2027-03-27 00:00", "", "", "03-27 01:15 to 03-27 01:45, 03-29 00:15 to 03-29 00:45"},
		"skipped gap":           {"45 2 * * *", "15 2 * * *", "Europe/Berlin", "2027-03-28 12:00", "", "", "03-27 01:45 to 03-29 00:15, 03-29 00:45 to 03-30 00:15"},
		"bounded":               {"0 8 * * *", "0 20 * * *", "", "2027-01-01 00:00", "2027-02-01 12:00", "2027-02-02 09:00", "02-01 12:00 to 02-01 20:00, 02-02 08:00 to 02-02 09:00, final"},
		"over":                  {"0 8 * * *", "0 20 * * *", "", "2027-01-01 12:00", "", "2027-01-01 10:00", "final"},
	} {
		r := recurs(c.begin, c.end, c.zone)
		if c.start != "" {
			r.StartTime = timestamppb.New(at(t, c.start))
		}
		limit := 2
		if c.stop != "" {
			r.EndTime, limit = timestamppb.New(at(t, c.stop)), 3
		}
		list, err := periods(r, at(t, c.now), time.Time{}, limit)
		var got []string
		for _, p := range list.GetPeriods() {
			got = append(got, p.GetStartTime().AsTime().Format("01-02 15:04")+" to "+p.GetEndTime().AsTime().Format("01-02 15:04"))
		}
		if list.GetFinal() {
			got = append(got, "final")
		}
		if err != nil || strings.Join(got, ", ") != c.want {
			t.Errorf("%s: %q, %v; want %s", name, got, err, c.want)
		}
	}
}

// Schedules with swapped expressions share a node without a gap or an overlap, all year.
func TestSwappedSchedulesAlternate(t *testing.T) {
	for _, zone := range []string{"Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"} {
		for _, times := range [][2]string{{"0 8 * * *", "0 20 * * *"}, {"15 2 * * *", "45 2 * * *"}, {"0 0 * * 1-5", "30 2 * * *"}} {
			for now := at(t, "2027-01-01 00:00"); now.Year() == 2027; now = now.Add(6*24*time.Hour + 7*time.Hour) {
				a, b := recurs(times[0], times[1], zone), recurs(times[1], times[0], zone)
				_, errA := Prepare(a, now)
				if _, errB := Prepare(b, now); errA != nil || errB != nil {
					t.Fatal(errA, errB)
				}
				for when := now; when.Sub(now) < 7*24*time.Hour; when = scheduler.ReservationChange(a, when) {
					if scheduler.ReservationHolds(a, when) == scheduler.ReservationHolds(b, when) || !scheduler.ReservationChange(a, when).Equal(scheduler.ReservationChange(b, when)) {
						t.Fatalf("%s %v at %v:\n%v\n%v", zone, times, when, a, b)
					}
				}
			}
		}
	}
}

func TestOverlap(t *testing.T) {
	now := at(t, "2027-01-01 00:00")
	calendar, err := Prepare(recurs("0 8 * * *", "0 15 * * *", "Europe/Berlin"), now)
	if err != nil {
		t.Fatal(err)
	}
	once := func(start, end string) *berthv1.Reservation {
		return &berthv1.Reservation{StartTime: timestamppb.New(at(t, start)), EndTime: timestamppb.New(at(t, end))}
	}
	for _, c := range []struct {
		other *berthv1.Reservation
		want  string
	}{
		{recurs("0 15 * * *", "0 8 * * *", "Europe/Berlin"), ""},
		{recurs("0 9 * * *", "0 12 * * *", "America/New_York"), "2027-03-14 13:00"}, // the clocks change on different days
		{once("2031-06-01 05:00", "2031-06-01 07:00"), "2031-06-01 06:00"},
		{once("2031-06-01 14:00", "2031-06-02 06:00"), ""},
		{once("2026-12-31 00:00", "2026-12-31 23:00"), ""},
		{&berthv1.Reservation{}, "2027-01-01 07:00"},
	} {
		if got, overlap := calendar.Overlap(c.other); overlap != (c.want != "") || overlap && !got.Equal(at(t, c.want)) {
			t.Errorf("%v: %v, %t; want %q", c.other, got, overlap, c.want)
		}
	}
}

func TestInvalidSchedules(t *testing.T) {
	for want, r := range map[string]*berthv1.Reservation{
		"schedule.begin":     recurs("8 o'clock", "0 20 * * *", ""),
		"schedule.end":       recurs("0 8 * * *", "", ""),
		"schedule.time_zone": recurs("0 8 * * *", "0 20 * * *", "Berlin"),
		"has no period":      recurs("0 8 * * *", "0 8 * * *", ""),
	} {
		if _, err := Prepare(r, at(t, "2027-01-01 00:00")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %s", r, err, want)
		}
	}
}
