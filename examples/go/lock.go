package example

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

// ErrLockLost means that the lock has expired or was released.
var ErrLockLost = errors.New("the lock is no longer held")

// Lock is one acquisition of a lock. Load the functions of ../locks.lua first.
type Lock struct {
	// Token grows with each holder. Send it with writes to other systems, which must reject a token
	// that is lower than the highest that they have seen.
	Token int64
	db    *redis.Client
	name  string
}

// Acquire waits for the lock until ctx ends. The lock expires after ttl.
func Acquire(ctx context.Context, db *redis.Client, name string, ttl time.Duration) (*Lock, error) {
	owner := rand.Text() // lets a resent call recognize its own lock
	for {
		token, err := db.FCall(ctx, "lock", []string{name}, owner, ttl.Milliseconds()).Int64()
		if err == nil {
			return &Lock{token, db, name}, nil
		}
		if err != redis.Nil {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

const fencedSetScript = `
local lock = redis.call('HMGET', KEYS[1], 'owner', 'token')
if not lock[1] or lock[2] ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[2], ARGV[2])
return 1`

// Set writes the key only while the lock is held. The check and the write are one script, because a
// paused holder can lose its lock between any two commands.
func (l *Lock) Set(ctx context.Context, key, value string) error {
	held, err := l.db.Do(ctx, "IDEMPOTENT", rand.Text(), "EVAL", fencedSetScript, 2, l.name, key, l.Token, value).Bool()
	if err == nil && !held {
		return ErrLockLost
	}
	return err
}

// Release frees the lock, unless it has passed to another holder.
func (l *Lock) Release(ctx context.Context) error {
	return l.db.FCall(ctx, "unlock", []string{l.name}, l.Token).Err()
}
