import java.time.Duration;
import java.util.function.Supplier;
import java.util.stream.Stream;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisException;

/** Jedis never resends a command. These methods do, where that is safe. */
class Retry {
    private static final Duration LIMIT = Duration.ofSeconds(30);

    /** Retries an idempotent call. After an exception, the call may have been applied. */
    static <T> T idempotent(Supplier<T> call) throws InterruptedException {
        long start = System.nanoTime();
        while (true) {
            try {
                return call.get();
            } catch (JedisException error) {
                if (!isTemporary(error) || System.nanoTime() - start > LIMIT.toNanos()) throw error;
                Thread.sleep(100);
            }
        }
    }

    /** Applies a write once. For 24 hours, synod answers a repeated id with the first reply. */
    static Object once(UnifiedJedis db, String id, Object... command) throws InterruptedException {
        var request = new CommandArguments("IDEMPOTENT"::getBytes).add(id).addObjects(command);
        return idempotent(() -> db.executeCommand(request));
    }

    private static boolean isTemporary(JedisException error) {
        return error instanceof JedisConnectionException
            || Stream.of("UNKNOWN", "TRYAGAIN", "CLUSTERDOWN", "TXNABORT")
                .anyMatch(String.valueOf(error.getMessage())::startsWith);
    }
}
