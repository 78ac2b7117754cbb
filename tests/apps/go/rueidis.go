package main

import (
	"strconv"
	"time"

	"github.com/redis/rueidis"
)

func zeroIfNil(n int64, err error) (int64, error) {
	if rueidis.IsRedisNil(err) {
		return 0, nil
	}
	return n, err
}

func rueidisCalls(address string) calls {
	db, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}})
	check(err)
	increment := rueidis.NewLuaScript(incrementScript)
	incr := func(key string) rueidis.Completed { return db.B().Incr().Key(key).Build() }
	return calls{
		"plain":  func(key string) (int64, error) { return db.Do(ctx, incr(key)).AsInt64() },
		"script": func(key string) (int64, error) { return increment.Exec(ctx, db, []string{key}, nil).AsInt64() },
		// rueidis refuses these keys of different slots if it takes the server for a cluster.
		"multi": func(key string) (int64, error) {
			values, err := db.DoMulti(ctx, db.B().Multi().Build(), incr(key), incr("copy:"+key), db.B().Exec().Build())[3].AsIntSlice()
			if err != nil {
				return 0, err
			}
			return agreed(key, values[0], values[1]), nil
		},
		"pipeline": func(key string) (int64, error) {
			var commands rueidis.Commands
			for range pipelineWrites {
				commands = append(commands, incr("steps:"+key))
			}
			replies := db.DoMulti(ctx, append(commands, incr(key))...)
			steps, _ := replies[pipelineWrites-1].AsInt64()
			n, err := replies[pipelineWrites].AsInt64()
			if err != nil {
				return 0, err
			}
			agreed(key, n*pipelineWrites, steps)
			return n, nil
		},
		"watch": func(key string) (n int64, err error) {
			for err = rueidis.Nil; rueidis.IsRedisNil(err); {
				err = db.Dedicated(func(c rueidis.DedicatedClient) (err error) {
					if err = c.Do(ctx, c.B().Watch().Key(key).Build()).Error(); err != nil {
						return err
					}
					if n, err = zeroIfNil(c.Do(ctx, c.B().Get().Key(key).Build()).AsInt64()); err != nil {
						return err
					}
					set := c.B().Set().Key(key).Value(strconv.FormatInt(n+1, 10)).Build()
					return c.DoMulti(ctx, c.B().Multi().Build(), set, c.B().Exec().Build())[2].Error()
				})
			}
			return n + 1, err
		},
		// The call never ends if the invalidation of the previous value is lost.
		"cache": func(key string) (int64, error) {
			n, err := db.Do(ctx, incr(key)).AsInt64()
			for cached := int64(0); err == nil && cached != n; time.Sleep(time.Millisecond) {
				cached, err = db.DoCache(ctx, db.B().Get().Key(key).Cache(), time.Hour).AsInt64()
			}
			return n, err
		},
	}
}
