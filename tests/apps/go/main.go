// Command apps counts with the default settings of a Go library. tests/real/compiled_apps.py
// describes its arguments, input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
)

// Each call adds 1 to the key and returns the new value.
type calls map[string]func(key string) (int64, error)

const (
	incrementScript = "return redis.call('INCR', KEYS[1])"
	pipelineWrites  = 50
)

var ctx = context.Background()

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// agreed returns n. A different second value is a wrong reply, which no fault excuses.
func agreed(key string, n, other int64) int64 {
	if n != other {
		log.Fatalf("the replies for %s disagree: %d and %d", key, n, other)
	}
	return n
}

func main() {
	libraries := map[string]func(string) calls{"go-redis": goRedisCalls, "rueidis": rueidisCalls, "asynq": asynqCalls}
	kinds := libraries[os.Args[1]]("127.0.0.1:" + os.Args[2])
	fmt.Println(strings.Join(slices.Sorted(maps.Keys(kinds)), " "))
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		kind, key, _ := strings.Cut(input.Text(), " ")
		go func() {
			if n, err := kinds[kind](key); err != nil {
				fmt.Printf("%s error %q\n", kind, err)
			} else {
				fmt.Println(kind, n)
			}
		}()
	}
}
