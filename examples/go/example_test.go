package example

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// lossyConn loses the first reply to each distinct call of a script or function.
type lossyConn struct {
	net.Conn
	sent *sync.Map
	lose bool
}

func (c *lossyConn) Write(request []byte) (int, error) {
	_, repeated := c.sent.LoadOrStore(string(request), true)
	c.lose = !repeated && (bytes.Contains(request, []byte("EVAL")) || bytes.Contains(request, []byte("fcall")))
	return c.Conn.Write(request)
}

func (c *lossyConn) Read(reply []byte) (int, error) {
	n, err := c.Conn.Read(reply)
	if c.lose && n > 0 {
		return 0, io.EOF
	}
	return n, err
}

func connect(t *testing.T) *redis.Client {
	var sent sync.Map
	db := redis.NewClient(&redis.Options{
		Addr: os.Getenv("SYNOD_ADDRESS"),
		Dialer: func(_ context.Context, network, address string) (net.Conn, error) {
			conn, err := net.Dial(network, address)
			return &lossyConn{Conn: conn, sent: &sent}, err
		},
	})
	t.Cleanup(func() { db.Close() })
	return db
}

func expect[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTransfersApplyOnceAndNeverOverdraw(t *testing.T) {
	ctx, db, from, to := t.Context(), connect(t), rand.Text(), rand.Text()
	expect(t, db.Set(ctx, from, 105, 0).Err(), nil)

	var accepted atomic.Int64
	var transfers sync.WaitGroup
	for range 15 {
		transfers.Go(func() {
			done, err := Transfer(ctx, db, rand.Text(), from, to, 10)
			expect(t, err, nil)
			if done {
				accepted.Add(1)
			}
		})
	}
	transfers.Wait()

	expect(t, accepted.Load(), 10)
	expect(t, db.Get(ctx, from).Val(), "5")
	expect(t, db.Get(ctx, to).Val(), "100")
}

func TestAnExpiredHolderCannotWriteOrRelease(t *testing.T) {
	ctx, db, name, key := t.Context(), connect(t), rand.Text(), rand.Text()
	functions, err := os.ReadFile("../locks.lua")
	expect(t, err, nil)
	expect(t, db.FunctionLoadReplace(ctx, string(functions)).Err(), nil)

	expired, err := Acquire(ctx, db, name, 300*time.Millisecond)
	expect(t, err, nil)
	holder, err := Acquire(ctx, db, name, time.Hour)
	expect(t, err, nil)

	expect(t, holder.Token > expired.Token, true)
	expect(t, expired.Release(ctx), nil)
	expect(t, holder.Set(ctx, key, "new"), nil)
	expect(t, expired.Set(ctx, key, "old"), ErrLockLost)

	brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	third, _ := Acquire(brief, db, name, time.Hour)
	expect(t, third, nil)

	expect(t, holder.Release(ctx), nil)
	expect(t, holder.Set(ctx, key, "released"), ErrLockLost)
	expect(t, db.Get(ctx, key).Val(), "new")
}
