"""The command methods of redis-py, without its connections and retries."""
import redis
from redis.commands import CoreCommands, RedisModuleCommands

# These commands change their connection, which the next request may not get.
STATEFUL = {"AUTH", "HELLO", "SELECT", "RESET", "QUIT", "READONLY", "MULTI", "EXEC", "DISCARD",
            "WATCH", "UNWATCH", "BEGIN", "COMMIT", "ROLLBACK", "SUBSCRIBE", "PSUBSCRIBE",
            "SSUBSCRIBE", "MONITOR", "SYNC", "PSYNC", "CLIENT REPLY", "CLIENT TRACKING"}
# These commands need no token, mostly because they only read.
REPEATABLE = set("""
    BF.CARD BF.DEBUG BF.EXISTS BF.INFO BF.MEXISTS BF.SCANDUMP
    BITCOUNT BITFIELD_RO BITPOS COMMAND DBSIZE DIGEST DUMP ECHO EVALSHA_RO EVAL_RO EXISTS EXPIRETIME
    FCALL_RO FT.AGGREGATE FT.HYBRID FT.INFO FT.SEARCH FT.TAGVALS FT._LIST GEODIST GEOHASH GEOPOS
    GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GET GETBIT GETRANGE HEXISTS HEXPIRETIME HGET HGETALL
    HKEYS HLEN HMGET HPEXPIRETIME HPTTL HRANDFIELD HSCAN HSTRLEN HTTL HVALS IDEMPOTENT INFO
    JSON.ARRINDEX JSON.ARRLEN JSON.DEBUG JSON.GET JSON.MGET JSON.OBJKEYS JSON.OBJLEN JSON.RESP
    JSON.STRLEN JSON.TYPE KEYS LCS LINDEX LLEN LOLWUT LPOS LRANGE MEMORY MGET OBJECT PEXPIRETIME
    PFCOUNT PING PTTL RANDOMKEY SCAN SCARD SCRIPT SDIFF SDIFFCARD SINTER SINTERCARD SISMEMBER
    SMEMBERS SMISMEMBER SORT_RO SRANDMEMBER SSCAN STRLEN SUBSTR SUNION SUNIONCARD TIME TOUCH TTL
    TYPE XINFO XLEN XPENDING XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZDIFF ZINTER ZINTERCARD ZLEXCOUNT
    ZMSCORE ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYLEX
    ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION
""".split())


def word(argument):
    return (argument.decode("latin1") if isinstance(argument, bytes) else str(argument)).upper()


def without_token(words):
    """Returns the command that follows the caller's own IDEMPOTENT prefix, or `words`."""
    if words[0] != "IDEMPOTENT" or len(words) < 3:
        return words
    return split_command(words[4:] if words[4:] and word(words[2]) in ("PX", "PXAT") else words[2:])


def split_command(args):
    """Returns the arguments with the command's name first, in upper case. redis-py passes a name
    such as "XGROUP CREATE" as one argument. Raises DataError for a command in STATEFUL.
    """
    first, *rest = args[0].split() if isinstance(args[0], (str, bytes)) else (args[0],)
    words = (word(first), *rest, *args[1:])
    without_token(words)  # checks the inner command
    name = f"CLIENT {word(words[1])}" if words[0] == "CLIENT" and words[1:] else words[0]
    if name in STATEFUL and not (name == "ROLLBACK" and words[1:]):  # ROLLBACK TO is harmless
        raise redis.DataError(f"{name} is not allowed on a pooled connection; put the database and "
                              "the password in the URL, use transaction() or pipeline(), or use a "
                              "plain redis-py client")
    return words


class Commands(RedisModuleCommands, CoreCommands):
    """The base of classes that define execute_command. `codec` is a redis.Redis that never
    connects, and converts the replies to redis-py's usual types.
    """

    def __init__(self, codec):
        self._codec = codec
        self.response_callbacks = codec.response_callbacks
        self.set_response_callback = codec.set_response_callback
        self.get_encoder = codec.get_encoder

    def watch(self, *keys):
        """Raises DataError. The inherited method only warns."""
        return self.execute_command("WATCH", *keys)

    def register_script(self, script):
        """Returns a function like redis-py's Script. It always sends EVAL, because NOSCRIPT would
        fail a part of a pipeline, or hide the outcome of an earlier attempt.
        """
        def call(keys=(), args=(), client=None):
            return (client or self).eval(script, len(keys), *keys, *args)
        return call
