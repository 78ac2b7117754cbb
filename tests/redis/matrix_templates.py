"""Request templates for matrix.py, covering every command that has keys.

A template is a valid request for keys of the type under which it is listed. Templates are separated
by newlines or semicolons.
    K       a key of that type; K:set is a key of another type, and K:missing does not exist
    #5      the number 5, which the test also replaces by extreme numbers
    !       as the first word: Redis 7.0 lacks this form of the command, so only Redis 8.8 is compared
    !!      as the first word: no server has the same result, so none is compared

A count that only sets the length of a reply or of a wait has no #, because the reference server
would try to honor it.
"""

TEMPLATES = {
    "string": """
        append K 7; decr K; decrby K #3; incr K; incrby K #3; incrbyfloat K #1.5; get K; getdel K; getset K v; strlen K
        getex K; getex K ex #100; getex K pxat #4000000000000; getex K persist; getrange K #1 #-2; substr K #0 #1; setrange K #1 xy
        set K v; set K v get; set K v nx ex #100; set K v xx keepttl; setnx K v; setex K #100 v; psetex K #100000 v
        mget K K; mset K a K b; msetnx K:missing a K:missing b; lcs K K; lcs K K len; lcs K K idx minmatchlen #1 withmatchlen
        delex K; delex K ifeq 12; delex K ifdne 0123456789abcdef; delifeq K 12; digest K; ! set K v ifeq 12; ! set K v ifdne 0123456789abcdef get
        increx K byint #2 ubound #100 saturate ex #100; increx K byfloat #1.5 lbound #0; msetex 2 K a K b ex #100
        bitcount K; bitcount K #1 #-1; bitcount K #1 #9 bit; bitpos K 1; bitpos K 0 #1 #-1; bitpos K 1 #1 #12 bit; getbit K #3; setbit K #3 1
        bitfield K get u8 #4 set i5 #3 #7 incrby u4 #9 #2; bitfield K overflow sat incrby i64 0 #2; bitfield K overflow fail incrby u63 0 #2
        bitfield_ro K get i64 #2; bitop and K:missing K K; bitop not K:missing K; ! bitop diff K:missing K K
        copy K K:missing; copy K K replace; move K 1; rename K K:missing; renamenx K K:missing; del K K; unlink K K; exists K K; touch K K; type K
        expire K #100; expire K #100 nx; pexpire K #100000 lt; expireat K #4000000000; pexpireat K #4000000000000 gt; persist K
        ttl K; pttl K; expiretime K; pexpiretime K; dump K; restore K:missing #0 PAYLOAD; restore K #100000 PAYLOAD replace
        object encoding K; object refcount K; !! object freq K; !! object idletime K; memory usage K; memory usage K samples #0; !! debug object K
        eval SCRIPT 1 K; eval_ro SCRIPT 1 K; evalsha SHA 1 K; evalsha_ro SHA 1 K; fcall length 1 K; fcall_ro length 1 K
    """,
    "hyperloglog": """
        pfadd K; pfadd K a z; pfcount K; pfcount K K; pfmerge K K K; pfdebug todense K
    """,
    "hash": """
        hdel K 1 2 3; hexists K 1; hget K 1; hgetall K; hkeys K; hvals K; hlen K; hmget K 1 x; hstrlen K 1; hincrby K 1 #3; hincrbyfloat K 1 #1.5
        hset K 1 a x b; hmset K 1 a; hsetnx K x a; hrandfield K; hrandfield K 1000 withvalues; hrandfield K -3; hscan K 0 count 1000 match 1*
        hgetdel K fields #2 1 x; hgetex K ex #100 fields 2 1 x; hsetex K fxx px #100000 fields 1 1 a; hpersist K fields 1 1
        hexpire K #100 nx fields #2 1 x; hpexpire K #100000 fields 1 1; hexpireat K #4000000000 fields 1 1; hpexpireat K #4000000000000 fields 1 1
        httl K fields 1 1; hpttl K fields 1 1; hexpiretime K fields 1 1; hpexpiretime K fields 1 1
    """,
    "list": """
        lpush K a b; rpush K a; lpushx K a; rpushx K a; lpop K; lpop K #2; rpop K; rpop K #2; llen K; lindex K #1; lrange K #1 #-1
        linsert K before 2 a; lpos K 2; lpos K 2 rank #-1 count #2 maxlen #200; lrem K #1 2; lset K #1 a; ltrim K #1 #-2
        lmove K K left right; rpoplpush K K; lmpop #2 K K left count #2; lmpop 2 K:missing K right; lmovem K K left right count #2 bulk
        blpop K K 1; brpop K:missing K 1; blmove K K right left 1; brpoplpush K K 1; blmpop 1 2 K K left count #2
        sort K; sort K limit #1 #2 desc alpha; sort K by nosort get * get # store K:missing; sort K alpha store K; sort_ro K; sort_ro K alpha get h*->1
    """,
    "set": """
        sadd K 1 x; srem K 1 2 3; scard K; sismember K 1; smismember K 1 x; smembers K; smove K K 1; sscan K 0 count 1000 match 1*
        spop K 1000; spop K 0; srandmember K; srandmember K 1000; srandmember K -3
        sdiff K K; sinter K K; sunion K K; sinter K:missing K; sdiffstore K K K; sinterstore K K K; sunionstore K K K
        sintercard #2 K K limit #2; sdiffcard 2 K K limit #2; sunioncard 2 K K limit #2
    """,
    "zset": """
        zadd K #1.5 x; zadd K gt ch #9 1; zadd K incr #2 1; zincrby K #2 1; zrem K 1 2 3; zcard K; zscore K 1; zmscore K 1 x
        zrank K 2; zrevrank K 2; ! zrank K 2 withscore; zcount K #1 #2; zscan K 0 count 1000 match 1*
        zrandmember K; zrandmember K 1000 withscores; zrandmember K -3; zpopmin K; zpopmin K #2; zpopmax K #2; zmpop #2 K K min count #2
        bzpopmin K K 1; bzpopmax K:missing K 1; bzmpop 1 2 K K max count #2
        zrange K #0 #-1 withscores; zrange K #1 #9 byscore limit #1 #2; zrevrange K #0 #1; zrangebyscore K #1 #9 limit #1 #2
        zrevrangebyscore K #9 #1 limit #1 #2; zrangestore K K #0 #1; zrangestore K:missing K #1 #9 byscore limit #1 #2
        zlexcount K - +; zrangebylex K - + limit #1 #2; zrevrangebylex K + - limit #1 #2; zremrangebylex K - +
        zremrangebyrank K #1 #-2; zremrangebyscore K #2 #100
        zdiff #2 K K withscores; zinter 2 K K weights #2 #3 withscores; zunion 2 K K weights #2 #3 aggregate min withscores; zintercard 2 K K limit #2
        zdiffstore K 2 K K; zinterstore K 2 K K; zunionstore K #2 K K
    """,
    "geo": """
        geoadd K #13 #38 x; geodist K 1 2 km; geohash K 1 x; geopos K 1 x
        georadius K #1 #1 #500 km asc count #2 withdist; georadius K 1 1 500 km store K; georadius_ro K 1 1 500 km asc
        georadiusbymember K 1 #500 km asc withcoord; georadiusbymember K 1 500 km store K; georadiusbymember_ro K 1 500 km desc
        geosearch K fromlonlat 1 1 bybox #900 #900 km asc count #2; geosearchstore K K frommember 1 byradius 500 km
    """,
    "stream": """
        xadd K 900-1 f v; xadd K nomkstream maxlen #2 900-* f v; xadd K minid #2 #900 f v; xdel K 1-1 #2; xlen K; xtrim K maxlen #1; xtrim K minid #2
        xrange K #1 #9 count #2; xrevrange K + - count #2; xsetid K #900 entriesadded #900 maxdeletedid #1
        xread count #2 streams K K #0 0; xread block 1 streams K $; xreadgroup group g c count #2 streams K K > #0
        xack K g 1-1 #2; xclaim K g d 0 1-1 #2 retrycount #3 force justid; xclaim K g d 0 1-1 lastid #3; xautoclaim K g d 0 #0 count #2
        xpending K g; xpending K g - + #9 c; xinfo consumers K g; xinfo groups K; xinfo stream K; xinfo stream K full count #2
        xgroup create K h #0 mkstream entriesread #1; xgroup createconsumer K g d; xgroup delconsumer K g c; xgroup destroy K g; xgroup setid K g #1
        xackdel K g delref ids #1 1-1; xdelex K acked ids #1 1-1; xcfgset K idmp-duration #100 idmp-maxsize #100; !! xadd K idmp p i * f v
        xnack K g fail ids #1 1-1 retrycount #3 force; !! xidmprecord K p i #1-1; ! xreadgroup group g d claim #100000 streams K >; ! xread streams K +
        ! xtrim K maxlen #1 acked; ! xtrim K minid #2 delref; !! xrestore K group h #1 #1
    """,
    "bloom": """
        bf.add K a; bf.madd K a 1; bf.insert K capacity #5 error #0.1 expansion #2 items a; bf.reserve K:missing #0.1 #5 expansion #2
        bf.exists K 1; bf.mexists K a 1; bf.card K; bf.info K; bf.debug K; bf.scandump K #1; bf.loadchunk K #3 ab
    """,
    "json": """
        json.set K $ [1]; json.set K $.n #5 xx; json.mset K $ 1 K .a #2; json.merge K $ {"n":null}; json.get K; json.mget K K $.n
        json.del K $.a; json.forget K; json.clear K $.*; json.type K; json.toggle K $.t; json.resp K .a; json.debug memory K
        json.numincrby K $.n #2; json.nummultby K .n #2; json.numpowby K $.n #2; json.strappend K $.s "y"; json.strlen K .s
        json.arrappend K $.a #4; json.arrinsert K $.a #1 5; json.arrindex K $.a 2 #0 #3; json.arrlen K .a; json.arrpop K $.a #1
        json.arrtrim K $.a #1 #-1; json.objkeys K; json.objlen K $
    """,
}

# These commands have no key arguments, but they access every key.
WITHOUT_KEYS = "keys *; scan 0 count 1000; scan 0 count 1000 type list; dbsize; randomkey; flushall; flushdb"

# The node itself handles these commands, and the driver has no node.
NEEDS_A_NODE = {"feed|copy", "watch", "idempotent", "migrate", "spublish", "ssubscribe", "sunsubscribe"}
