import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ForkJoinPool;
import redis.clients.jedis.RedisClient;

/**
 * Tests the transfer and the fenced lock. Copy the code that you need. To run it against a node:
 *
 *   mvn -q dependency:copy-dependencies
 *   javac -cp 'target/dependency/*' -d target *.java
 *   java -cp 'target:target/dependency/*' ExampleTest redis://127.0.0.1:7001
 */
public class ExampleTest {
    private static final Duration HOUR = Duration.ofHours(1);

    public static void main(String[] args) throws Exception {
        try (var db = RedisClient.create(args[0])) {
            db.functionLoadReplace(Files.readString(Path.of("../locks.lua")));
            transfersApplyOnceAndNeverOverdraw(db);
            anExpiredHolderCannotWriteOrRelease(db);
        }
        System.out.println("ok");
    }

    private static void transfersApplyOnceAndNeverOverdraw(RedisClient db) throws Exception {
        String from = unique(), to = unique();
        Callable<Boolean> transfer = () -> Transfer.run(db, unique(), from, to, 10);
        db.set(from, "105");

        expect(transfer.call(), true);
        expect(db.get(to), "10");

        int accepted = 0;
        for (var result : new ForkJoinPool(4).invokeAll(Collections.nCopies(15, transfer))) {
            if (result.get()) accepted++;
        }
        expect(accepted, 9);
        expect(db.get(from), "5");
        expect(db.get(to), "100");
    }

    private static void anExpiredHolderCannotWriteOrRelease(RedisClient db) throws Exception {
        String name = unique(), key = unique();
        var expired = FencedLock.acquire(db, name, Duration.ofSeconds(1), Duration.ZERO);
        var holder = FencedLock.acquire(db, name, HOUR, HOUR);

        expect(holder.token() > expired.token(), true);
        expect(holder.set(key, "new"), true);
        expect(expired.set(key, "old"), false);
        expired.release();
        expect(FencedLock.acquire(db, name, HOUR, Duration.ZERO), null);

        holder.release();
        expect(holder.set(key, "released"), false);
        expect(db.get(key), "new");
    }

    private static String unique() {
        return UUID.randomUUID().toString();
    }

    private static void expect(Object got, Object wanted) {
        if (!Objects.equals(got, wanted)) throw new AssertionError(got + " is not " + wanted);
    }
}
