// An application with go-redis. real_issuers.py describes its arguments and its output.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

type tokenFile string

func (f tokenFile) read() (user, token string) {
	text, _ := os.ReadFile(string(f))
	return "", string(text)
}

// Subscribe is called once for each connection.
func (f tokenFile) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	ctx, cancel := context.WithCancel(context.Background())
	_, first := f.read()
	go func(last string) {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if _, next := f.read(); next != last {
				last = next
				listener.OnNext(auth.NewBasicCredentials("", next))
			}
		}
	}(first)
	return auth.NewBasicCredentials("", first), func() error { cancel(); return nil }, nil
}

func repeat(kind string, call func() (any, error)) {
	for ; ; time.Sleep(20 * time.Millisecond) {
		if value, err := call(); err != nil {
			fmt.Println("error", kind, err)
		} else {
			fmt.Println(kind, value)
		}
	}
}

func main() {
	ctx, file, name := context.Background(), tokenFile(os.Args[3]), os.Args[4]
	options := &redis.Options{Addr: os.Args[1] + ":" + os.Args[2]}
	if os.Args[5] == "streaming" {
		options.StreamingCredentialsProvider = file
	} else {
		options.CredentialsProvider = file.read
	}
	client := redis.NewClient(options)
	go repeat("write", func() (any, error) { return client.Incr(ctx, "count:"+name).Result() })
	go repeat("item", func() (any, error) {
		pair, err := client.BLPop(ctx, 0, "queue:"+name).Result()
		if err != nil {
			return nil, err
		}
		return pair[1], nil
	})
	for message := range client.Subscribe(ctx, "news").Channel() {
		fmt.Println("message", message.Payload)
	}
}
