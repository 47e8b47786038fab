package cron

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

var weekdays = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

// sundayAsZero rewrites the day-of-week field so that Sunday is always 0. Crontabs also
// write Sunday as 7 and end ranges with it ("5-7", "fri-sun"), which robfig/cron rejects.
// Invalid items are left for the parser to report.
func sundayAsZero(expression string) string {
	parts := strings.Fields(expression)
	if len(parts) < 5 {
		return expression
	}
	var items []string
	for item := range strings.SplitSeq(parts[len(parts)-1], ",") {
		items = append(items, expandToSunday(item)...)
	}
	parts[len(parts)-1] = strings.Join(items, ",")
	return strings.Join(parts, " ")
}

// expandToSunday lists the days of an item that ends on day 7, and returns any other item unchanged.
func expandToSunday(item string) (days []string) {
	if strings.TrimLeft(item, "0") == "7" {
		return []string{"0"}
	}
	span, stepText, _ := strings.Cut(strings.ToLower(item), "/")
	from, to, _ := strings.Cut(span, "-")
	first, err := strconv.Atoi(from)
	if err != nil {
		first = slices.Index(weekdays, from)
	}
	step, _ := strconv.Atoi(cmp.Or(stepText, "1"))
	if endsOnSeven := strings.TrimLeft(to, "0") == "7" || to == "sun" && first > 0; !endsOnSeven || first < 0 || first > 7 || step < 1 || step > 7 {
		return []string{item}
	}
	for day := first; day <= 7; day += step {
		days = append(days, strconv.Itoa(day%7))
	}
	return days
}
