package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"regexp"
	"sync"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redis/rueidis"
)

// A library runs a call, and returns one reply for each step: a string, a number or nil.
type library interface {
	run(context.Context, *call) ([]any, error)
}

type opener func(address string, tap *tap) library

const script = `local replies = {}
for i, key in ipairs(KEYS) do
  if ARGV[i] == '' then replies[i] = redis.call('GET', key) or '' else replies[i] = redis.call('APPEND', key, ARGV[i]) end
end
return replies`

// A tap observes the connections of one client, because a library can resend a call without telling
// the application. It relies on a library writing each short request in one piece.
type tap struct {
	sync.Mutex
	call *call
}

type tappedConn struct {
	*net.TCPConn
	tap     *tap
	attempt *attempt // the last request, if it was a write
}

var errorReply = regexp.MustCompile(`(?:^|\n)-([A-Z]+) `)

func (t *tap) begin(c *call) {
	t.Lock()
	defer t.Unlock()
	t.call = c
}

func (t *tap) end(aborted bool) {
	t.Lock()
	defer t.Unlock()
	if aborted {
		t.call.attempts[len(t.call.attempts)-1].rejected = true
	}
	t.call = nil
}

func (t *tap) wrap(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return &tappedConn{TCPConn: conn.(*net.TCPConn), tap: t}, nil
}

func (c *tappedConn) Write(request []byte) (int, error) {
	c.tap.Lock()
	c.attempt = nil
	if call := c.tap.call; call != nil {
		call.sent = true
		if bytes.Contains(request, []byte(call.element())) {
			c.attempt = &attempt{}
			call.attempts = append(call.attempts, c.attempt)
		}
	}
	c.tap.Unlock()
	return c.TCPConn.Write(request)
}

// Read notes a rejection. Every error but UNKNOWN promises that nothing was changed (G5).
func (c *tappedConn) Read(reply []byte) (int, error) {
	n, err := c.TCPConn.Read(reply)
	c.tap.Lock()
	defer c.tap.Unlock()
	if code := errorReply.FindSubmatch(reply[:n]); code != nil && c.attempt != nil {
		c.attempt.rejected = string(code[1]) != "UNKNOWN"
		c.attempt = nil
	}
	return n, err
}

// ---- go-redis ----

type goRedis struct {
	db  *redis.Client
	tap *tap
}

var goRedisScript = redis.NewScript(script)

func init() { logging.Disable() }

func openGoRedis(address string, tap *tap) library {
	g := goRedis{redis.NewClient(&redis.Options{Addr: address}), tap}
	g.db.AddHook(g)
	return g
}

func (g goRedis) DialHook(dial redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return g.tap.wrap(dial(ctx, network, address))
	}
}

func (goRedis) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (goRedis) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func goRedisStep(ctx context.Context, db redis.Cmdable, c *call, s step) redis.Cmder {
	if s.writes {
		return db.Append(ctx, c.key(s), c.element())
	}
	return db.Get(ctx, c.key(s))
}

func goRedisReplies(commands ...redis.Cmder) (replies []any, err error) {
	for _, command := range commands {
		if err = command.Err(); err != nil && err != redis.Nil {
			return nil, err
		}
		if get, ok := command.(*redis.StringCmd); ok {
			replies = append(replies, get.Val())
		} else {
			replies = append(replies, command.(*redis.IntCmd).Val())
		}
	}
	return replies, nil
}

func goRedisMulti(ctx context.Context, db redis.Cmdable, c *call, steps []step) ([]any, error) {
	tx := db.TxPipeline()
	for _, s := range steps {
		goRedisStep(ctx, tx, c, s)
	}
	commands, err := tx.Exec(ctx)
	if errors.Is(err, redis.TxFailedErr) {
		return nil, errWatched
	} else if err != nil && err != redis.Nil {
		return nil, err
	}
	return goRedisReplies(commands...)
}

func (g goRedis) run(ctx context.Context, c *call) (replies []any, err error) {
	keys, elements := c.arguments()
	switch c.kind {
	case "single":
		return goRedisReplies(goRedisStep(ctx, g.db, c, c.steps[0]))
	case "mget":
		return g.db.MGet(ctx, keys...).Result()
	case "script":
		return goRedisScript.Run(ctx, g.db, keys, elements).Slice()
	case "multi":
		return goRedisMulti(ctx, g.db, c, c.steps)
	}
	err = g.db.Watch(ctx, func(tx *redis.Tx) error {
		read, err := goRedisReplies(goRedisStep(ctx, tx, c, c.steps[0]))
		if err == nil {
			replies, err = goRedisMulti(ctx, tx, c, c.steps[1:])
			replies = append(read, replies...)
		}
		return err
	}, keys[0])
	return replies, err
}

// ---- rueidis ----

type rueidisClient struct {
	options rueidis.ClientOption
	db      rueidis.Client // nil until the node has been reached
}

var rueidisScript = rueidis.NewLuaScript(script)

func openRueidis(address string, tap *tap) library {
	dial := func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		return tap.wrap(dialer.DialContext(ctx, "tcp", address))
	}
	// A cluster from before the setting cluster-clients presents itself as a Redis Cluster.
	single := os.Getenv("HISTORY_OLD_CLUSTER") != ""
	return &rueidisClient{options: rueidis.ClientOption{InitAddress: []string{address}, DialCtxFn: dial, ForceSingleClient: single}}
}

func rueidisStep(db rueidis.CommandClient, c *call, s step) rueidis.Completed {
	if s.writes {
		return db.B().Append().Key(c.key(s)).Value(c.element()).Build()
	}
	return db.B().Get().Key(c.key(s)).Build()
}

func rueidisReplies(result rueidis.RedisResult) ([]any, error) {
	reply, err := result.ToAny()
	if err != nil && !rueidis.IsRedisNil(err) {
		return nil, err
	} else if array, ok := reply.([]any); ok {
		return array, nil
	}
	return []any{reply}, nil
}

func rueidisMulti(ctx context.Context, db rueidis.CommandClient, c *call, steps []step) ([]any, error) {
	commands := rueidis.Commands{db.B().Multi().Build()}
	for _, s := range steps {
		commands = append(commands, rueidisStep(db, c, s))
	}
	exec := db.DoMulti(ctx, append(commands, db.B().Exec().Build())...)[len(commands)]
	if rueidis.IsRedisNil(exec.Error()) {
		return nil, errWatched
	}
	return rueidisReplies(exec)
}

func (r *rueidisClient) run(ctx context.Context, c *call) ([]any, error) {
	if r.db == nil {
		db, err := rueidis.NewClient(r.options)
		if err != nil {
			return nil, err
		}
		r.db = db
	}
	keys, elements := c.arguments()
	switch c.kind {
	case "single":
		return rueidisReplies(r.db.Do(ctx, rueidisStep(r.db, c, c.steps[0])))
	case "mget":
		return rueidisReplies(r.db.Do(ctx, r.db.B().Mget().Key(keys...).Build()))
	case "script":
		return rueidisReplies(rueidisScript.Exec(ctx, r.db, keys, elements))
	case "multi":
		return rueidisMulti(ctx, r.db, c, c.steps)
	}
	db, release := r.db.Dedicate()
	defer release()
	if err := db.Do(ctx, db.B().Watch().Key(keys[0]).Build()).Error(); err != nil {
		return nil, err
	}
	read, err := rueidisReplies(db.Do(ctx, rueidisStep(db, c, c.steps[0])))
	if err != nil {
		return nil, err
	}
	written, err := rueidisMulti(ctx, db, c, c.steps[1:])
	return append(read, written...), err
}
