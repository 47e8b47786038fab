package haproxy

import (
	"testing"
	"time"
)

func TestReasonPhraseShiftsNoColumn(t *testing.T) {
	stats, err := parseStats("# pxname,svname,status,last_chk,ctime,rtime,\n" + `web,a,DOWN,"Down, for ""repairs"", sorry",1,7,`)
	if got := stats[Key{"web", "a"}]; err != nil || !got.Down || got.ResponseTime != 7*time.Millisecond {
		t.Errorf("got %+v, %v", got, err)
	}
}
