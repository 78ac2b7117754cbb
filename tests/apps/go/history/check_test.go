package main

import (
	"path/filepath"
	"testing"
)

func TestOnlyPossibleHistoriesAreAccepted(t *testing.T) {
	open, rejected := &attempt{}, &attempt{rejected: true}
	write := func(length string, attempts ...*attempt) *call {
		return &call{id: 1, steps: []step{{0, true}, {1, true}}, began: 1, ended: 2, attempts: attempts,
			succeeded: length != "", replies: []string{length, length}}
	}
	read := func(time int64, values ...string) *call {
		return &call{steps: []step{{key: 0}, {key: 1}}, began: time, ended: time + 1, succeeded: true, replies: values}
	}
	none, once, twice := read(9, "", ""), read(9, "<1>", "<1>"), read(9, "<1><1>", "<1><1>")
	for name, c := range map[string]struct {
		calls    []*call
		last     *call
		possible bool
	}{
		"an acknowledged write":         {[]*call{write("3", open)}, once, true},
		"a lost request":                {[]*call{write("", open)}, none, true},
		"a late effect":                 {[]*call{write("", open), read(3, "", "")}, once, true},
		"a write that was resent":       {[]*call{write("6", open, open)}, twice, true},
		"a lost write":                  {[]*call{write("3", open)}, none, false},
		"a wrong reply":                 {[]*call{write("6", open)}, once, false},
		"a stale read":                  {[]*call{write("3", open), read(3, "", "")}, once, false},
		"a dirty read":                  {[]*call{write("", open), read(3, "<1>", "<1>")}, none, false},
		"a read of half a transaction":  {[]*call{write("3", open), read(1, "<1>", "")}, once, false},
		"half a transaction":            {[]*call{write("", open)}, read(9, "", "<1>"), false},
		"one attempt with two effects":  {[]*call{write("3", open)}, twice, false},
		"a rejected attempt that wrote": {[]*call{write("6", rejected, open)}, twice, false},
	} {
		if _, err := check([][]*call{c.calls}, []*call{c.last}, filepath.Join(t.TempDir(), "report.html")); (err == nil) != c.possible {
			t.Errorf("%s: the verdict is %v", name, err)
		}
	}
}
