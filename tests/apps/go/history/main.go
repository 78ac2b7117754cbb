// Command history runs transactions through published Redis libraries with their default settings,
// and lets Porcupine decide whether the history is strictly serializable.
//
// Usage: history SEED REPORT.html HOST:PORT ...
//
// Each address gets one client of each library. For each call that reached a connection, the program
// prints "HOST:PORT read|write MILLISECONDS OUTCOME", where the outcome is "ok", an error code,
// "timeout" or "closed". At the end of its input, it reads all keys and prints the verdict to
// stderr. After a violation, it writes the report and exits with status 1.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	callsPerSecond = 200 // of all clients together, if calls take no time
	callsPerSet    = 200 // after these, the clients move to new keys, so that values stay short
	callsPerBurst  = 4
	callTimeout    = 30 * time.Second
)

var (
	began      = time.Now()
	lastID     atomic.Int64
	errorCode  = regexp.MustCompile(`^[A-Z]+ `)
	errWatched = errors.New("a watched key has changed")
)

func now() int64 { return int64(time.Since(began)) }

func randomCall(rng *rand.Rand) *call {
	id := lastID.Add(1)
	c := &call{id: id, set: id / callsPerSet, kind: []string{"single", "single", "single", "mget", "multi", "script", "watch"}[rng.IntN(7)]}
	count := 2 + rng.IntN(keysPerSet-1)
	if c.kind == "single" {
		count = 1
	}
	for i, key := range rng.Perm(keysPerSet)[:count] {
		writes := c.kind != "mget" && rng.IntN(2) == 0
		if c.kind == "watch" { // reads the first key, and writes the others if it is unchanged
			writes = i > 0
		}
		c.steps = append(c.steps, step{key, writes})
	}
	return c
}

func outcome(err error) string {
	switch {
	case err == nil || err == errWatched:
		return "ok"
	case os.IsTimeout(err):
		return "timeout"
	case errorCode.MatchString(err.Error()):
		return errorCode.FindString(err.Error())
	}
	return "closed"
}

// perform makes the call, and stores its attempts and its result in it.
func perform(db library, tap *tap, c *call) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	c.began = now()
	tap.begin(c)
	replies, err := db.run(ctx, c)
	tap.end(err == errWatched)
	c.ended, c.succeeded = now(), err == nil
	for _, reply := range replies {
		if reply == nil {
			reply = ""
		}
		c.replies = append(c.replies, fmt.Sprint(reply))
	}
	return err
}

// runClient makes calls until ctx ends, and returns them.
func runClient(ctx context.Context, open opener, address string, rng *rand.Rand, pause time.Duration) (calls []*call) {
	tap := &tap{}
	db := open(address, tap)
	for i := 1; ctx.Err() == nil; i++ {
		c := randomCall(rng)
		err := perform(db, tap, c)
		if c.sent {
			calls = append(calls, c)
			access := map[bool]string{false: "read", true: "write"}[c.writes() && err != errWatched]
			fmt.Printf("%s %s %.2f %s\n", address, access, float64(c.ended-c.began)/1e6, outcome(err))
		}
		if outcome(err) != "ok" {
			time.Sleep(100 * time.Millisecond)
		}
		if i%callsPerBurst == 0 { // rounding makes the bursts of several clients overlap
			wake := time.Now().Add(time.Duration(rng.Int64N(int64(2 * callsPerBurst * pause))))
			time.Sleep(time.Until(wake.Round(50 * time.Millisecond)))
		}
	}
	return calls
}

// readAll returns one read of all keys for each set. Some of the addresses may have no node.
func readAll(addresses []string) (reads []*call) {
	var err error
	for _, address := range addresses {
		tap := &tap{}
		for db := openGoRedis(address, tap); ; {
			c := &call{set: int64(len(reads)), kind: "mget"}
			if c.set > lastID.Load()/callsPerSet {
				return reads
			}
			for key := range keysPerSet {
				c.steps = append(c.steps, step{key: key})
			}
			if err = perform(db, tap, c); err != nil {
				break
			}
			reads = append(reads, c)
		}
	}
	log.Fatal("cannot read the final values: ", err)
	return nil
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: history SEED REPORT.html HOST:PORT ...")
	}
	seed, err := strconv.ParseUint(os.Args[1], 10, 64)
	if err != nil {
		log.Fatal(err)
	}
	addresses, libraries := os.Args[3:], []opener{openGoRedis, openRueidis}
	clients := make([][]*call, len(addresses)*len(libraries))
	pause := time.Duration(len(clients)) * time.Second / callsPerSecond
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(i)))
			clients[i] = runClient(ctx, libraries[i%len(libraries)], addresses[i/len(libraries)], rng, pause)
		})
	}
	io.Copy(io.Discard, os.Stdin)
	stop()
	running.Wait()
	summary, err := check(clients, readAll(addresses), os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	log.Print(summary)
}
