package main

import (
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

func goRedisCalls(address string) calls {
	db := redis.NewClient(&redis.Options{Addr: address})
	increment := redis.NewScript(incrementScript)
	return calls{
		"plain":  func(key string) (int64, error) { return db.Incr(ctx, key).Result() },
		"script": func(key string) (int64, error) { return increment.Run(ctx, db, []string{key}).Int64() },
		"multi": func(key string) (int64, error) {
			tx := db.TxPipeline()
			debit, credit := tx.Decr(ctx, "from:"+key), tx.Incr(ctx, key)
			if _, err := tx.Exec(ctx); err != nil {
				return 0, err
			}
			return agreed(key, credit.Val(), -debit.Val()), nil
		},
		"pipeline": func(key string) (int64, error) {
			pipe := db.Pipeline()
			var steps *redis.IntCmd
			for range pipelineWrites {
				steps = pipe.Incr(ctx, "steps:"+key)
			}
			n := pipe.Incr(ctx, key)
			if _, err := pipe.Exec(ctx); err != nil {
				return 0, err
			}
			agreed(key, n.Val()*pipelineWrites, steps.Val())
			return n.Val(), nil
		},
		"watch": func(key string) (n int64, err error) {
			for err = redis.TxFailedErr; errors.Is(err, redis.TxFailedErr); {
				err = db.Watch(ctx, func(tx *redis.Tx) (err error) {
					if n, err = tx.Get(ctx, key).Int64(); err != nil && err != redis.Nil {
						return err
					}
					_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, key, n+1, 0).Err() })
					return err
				}, key)
			}
			return n + 1, err
		},
		"pop": func(key string) (int64, error) {
			popped := make(chan error, 1)
			go func() { popped <- db.BLPop(ctx, time.Minute, "queue:"+key).Err() }()
			length, err := db.RPush(ctx, "queue:"+key, "item").Result()
			if err == nil {
				err = <-popped
			}
			if err != nil {
				return 0, err
			}
			return db.IncrBy(ctx, key, length).Result()
		},
	}
}
