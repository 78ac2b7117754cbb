package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

// Each call enqueues a task and waits for its handler, so a task that runs twice counts twice.
func asynqCalls(address string) calls {
	type result struct {
		n   int64
		err error
	}
	var results sync.Map // key: chan result
	options := asynq.RedisClientOpt{Addr: address}
	client := asynq.NewClient(options)
	// This client only records the runs. It must not repeat an INCR by itself.
	counter := redis.NewClient(&redis.Options{Addr: address, MaxRetries: -1, ReadTimeout: time.Minute})
	check(asynq.NewServer(options, asynq.Config{}).Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		key := string(task.Payload())
		n, err := counter.Incr(ctx, key).Result()
		if done, ok := results.LoadAndDelete(key); ok {
			done.(chan result) <- result{n, err}
		}
		return nil
	})))
	run := func(key string, options ...asynq.Option) (int64, error) {
		done := make(chan result, 1)
		results.Store(key, done)
		if _, err := client.Enqueue(asynq.NewTask("count", []byte(key)), options...); err != nil {
			return 0, err
		}
		r := <-done
		return r.n, r.err
	}
	return calls{
		"task": func(key string) (int64, error) { return run(key) },
		// asynq polls an empty queue once per second. This call keeps the queue busy during faults.
		"burst": func(key string) (int64, error) {
			var tasks sync.WaitGroup
			var values [20]int64
			var failures [20]error
			for i := range values {
				tasks.Go(func() { values[i], failures[i] = run(string(rune('a'+i))+":"+key, asynq.Retention(time.Hour)) })
			}
			tasks.Wait()
			if err := errors.Join(failures[:]...); err != nil {
				return 0, err
			}
			n, err := run(key)
			if err != nil {
				return 0, err
			}
			for _, value := range values {
				agreed(key, n, value)
			}
			return n, nil
		},
	}
}
