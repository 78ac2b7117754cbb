// Package example shows an exactly-once transfer and a fenced lock with an unmodified go-redis.
// Copy the code that you need. To test it against a node:
//
//	SYNOD_ADDRESS=127.0.0.1:7001 go test
package example

import (
	"context"

	"github.com/redis/go-redis/v9"
)

const transferScript = `
local amount = tonumber(ARGV[1])
if tonumber(redis.call('GET', KEYS[1]) or 0) < amount then return 0 end
redis.call('DECRBY', KEYS[1], ARGV[1])
redis.call('INCRBY', KEYS[2], ARGV[1])
return 1`

// Transfer moves the amount between two accounts atomically. It returns false if the balance is too
// low.
//
// go-redis resends a command whose reply was lost. The id, such as an order number, makes that safe:
// for 24 hours, synod answers a repeated transfer with its first result. After an error, call
// Transfer again with the same arguments.
func Transfer(ctx context.Context, db *redis.Client, id, from, to string, amount uint32) (bool, error) {
	return db.Do(ctx, "IDEMPOTENT", id, "EVAL", transferScript, 2, from, to, amount).Bool()
}
