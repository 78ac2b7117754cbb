package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// Each transaction stays within one set of keys, whose slots are unrelated. A set is therefore one
// object, and its linearizability is the strict serializability of its transactions.
const keysPerSet = 3

// A step reads a string, or appends the call's unique element to it and returns the new length.
type step struct {
	key    int
	writes bool
}

// An attempt is one transmission of a call that writes. It is indeterminate, unless it was rejected
// or is the last one of a call that succeeded.
type attempt struct{ rejected bool }

// A call is one transaction. Its times are nanoseconds since the start of the program.
type call struct {
	id, set         int64
	kind            string
	steps           []step
	began, ended    int64
	sent, succeeded bool
	attempts        []*attempt
	replies         []string // one for each step, if the call succeeded
}

func (c *call) key(s step) string { return fmt.Sprintf("history:%d:%d", c.set, s.key) }
func (c *call) element() string   { return fmt.Sprintf("<%d>", c.id) }
func (c *call) writes() bool {
	return slices.ContainsFunc(c.steps, func(s step) bool { return s.writes })
}

// arguments returns the key of each step, and the element to append or "" for a read.
func (c *call) arguments() (keys, elements []string) {
	elements = make([]string, len(c.steps))
	for i, s := range c.steps {
		keys = append(keys, c.key(s))
		if s.writes {
			elements[i] = c.element()
		}
	}
	return keys, elements
}

// model describes a set whose last read returned `final`. Strings only grow, so each state must be
// a prefix of that read. This rule keeps the search short. An indeterminate attempt has no output.
func model(final []string) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return [keysPerSet]string{} },
		Step: func(state, input, output any) (bool, any) {
			values, c := state.([keysPerSet]string), input.(*call)
			var replies []string
			for _, s := range c.steps {
				reply := values[s.key]
				if s.writes {
					values[s.key] += c.element()
					reply = strconv.Itoa(len(values[s.key]))
				}
				if replies = append(replies, reply); !strings.HasPrefix(final[s.key], values[s.key]) {
					return false, state
				}
			}
			return output == nil || slices.Equal(replies, output.([]string)), values
		},
		DescribeOperation: func(input, output any) string {
			c := input.(*call)
			keys, elements := c.arguments()
			return fmt.Sprintf("%s %v %q at %d ms: %q", c.kind, keys, elements, c.began/1e6, output)
		},
	}
}

// operations returns those of a call, and the number of its indeterminate attempts. Such an attempt
// may take effect at any later time. It is left out if the last read shows that it did not.
func operations(client int, c, last *call) (history []porcupine.Operation, indeterminate int) {
	effects, attempts := 0, c.attempts
	for _, value := range last.replies {
		effects = max(effects, strings.Count(value, c.element()))
	}
	if c.succeeded {
		history = append(history, porcupine.Operation{ClientId: client, Input: c, Call: c.began, Output: c.replies, Return: c.ended})
		attempts = attempts[:max(len(attempts)-1, 0)]
	}
	for _, a := range attempts {
		if a.rejected {
			continue
		}
		if indeterminate++; len(history) < effects {
			history = append(history, porcupine.Operation{ClientId: client, Input: c, Call: c.began, Return: last.ended})
		}
	}
	return history, indeterminate
}

// check judges the calls of all clients. `last` has a read of each set that followed them all.
func check(clients [][]*call, last []*call, report string) (summary string, err error) {
	sets := make([][]porcupine.Operation, len(last))
	count, indeterminate, repeated := 0, 0, 0
	for client, calls := range append(clients, last) {
		for _, c := range calls {
			history, open := operations(client, c, last[c.set])
			sets[c.set] = append(sets[c.set], history...)
			count, indeterminate, repeated = count+len(history), indeterminate+open, repeated+max(len(history)-1, 0)
		}
	}
	for set, history := range sets {
		model := model(last[set].replies)
		if result, info := porcupine.CheckOperationsVerbose(model, history, time.Minute); result != porcupine.Ok {
			verdict := fmt.Errorf("Porcupine's verdict on the keys history:%d:* is %s; see %s", set, result, report)
			return "", errors.Join(verdict, porcupine.VisualizePath(model, info, report))
		}
	}
	return fmt.Sprintf("Porcupine accepted %d operations; %d attempts were indeterminate, and the libraries applied %d writes again",
		count, indeterminate, repeated), nil
}
