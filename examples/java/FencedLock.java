import java.time.Duration;
import java.util.List;
import java.util.UUID;
import redis.clients.jedis.UnifiedJedis;

/**
 * One acquisition of a lock. Load the functions of ../locks.lua first.
 *
 * The token grows with each holder. Send it with writes to other systems, which must reject a token
 * that is lower than the highest that they have seen.
 */
record FencedLock(UnifiedJedis db, String name, long token) {
    private static final String SET_SCRIPT = """
        local lock = redis.call('HMGET', KEYS[1], 'owner', 'token')
        if not lock[1] or lock[2] ~= ARGV[1] then return 0 end
        redis.call('SET', KEYS[2], ARGV[2])
        return 1""";

    /** Returns null if the lock is still taken after `wait`. The lock expires after `ttl`. */
    static FencedLock acquire(UnifiedJedis db, String name, Duration ttl, Duration wait)
            throws InterruptedException {
        String owner = UUID.randomUUID().toString(); // lets a resent call recognize its own lock
        var args = List.of(owner, Long.toString(ttl.toMillis()));
        long start = System.nanoTime();
        while (true) {
            Object reply = Retry.idempotent(() -> db.fcall("lock", List.of(name), args));
            if (reply instanceof Long token) return new FencedLock(db, name, token);
            if (System.nanoTime() - start >= wait.toNanos()) return null;
            Thread.sleep(100);
        }
    }

    /**
     * Writes the key, or returns false if the lock is no longer held. The check and the write are
     * one script, because a paused holder can lose its lock between any two commands.
     */
    boolean set(String key, String value) throws InterruptedException {
        String id = UUID.randomUUID().toString();
        return Retry.once(db, id, "EVAL", SET_SCRIPT, 2, name, key, token, value).equals(1L);
    }

    /** Frees the lock, unless it has passed to another holder. */
    void release() throws InterruptedException {
        Retry.idempotent(() -> db.fcall("unlock", List.of(name), List.of(Long.toString(token))));
    }
}
