import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RScript;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Redisson's counters, locks, queues, topics, maps with expiry, rate limiters and filters. */
class RedissonCalls {
    private static final long PERMITS = 1_000_000;

    private final RedissonClient db;
    private final Deliveries messages = new Deliveries(this::plain);

    RedissonCalls(int port) {
        var config = new Config();
        config.useSingleServer().setAddress("redis://" + Apps.HOST + ":" + port);
        db = Redisson.create(config);
        db.getTopic("topic").addListener(String.class, (channel, id) -> messages.deliver(id));
    }

    Map<String, Apps.Call> all() {
        return Map.of(
            "plain", this::plain,
            "script", this::script,
            "pipeline", this::pipeline,
            "lock", this::lock,
            "queue", this::queue,
            "topic", this::topic,
            "cache", this::cache,
            "limiter", this::limiter,
            "bloom", this::bloom);
    }

    private long plain(String key) {
        return db.getAtomicLong(key).incrementAndGet();
    }

    private Object script(String key) {
        return db.getScript().eval(
            RScript.Mode.READ_WRITE, Apps.INCR_SCRIPT, RScript.ReturnType.LONG, List.of(key));
    }

    private Object pipeline(String key) {
        var batch = db.createBatch();
        batch.getAtomicLong(key).incrementAndGetAsync();
        batch.getAtomicLong(key).getAsync();
        return batch.execute().getResponses().get(1);
    }

    /** Stores a count that another object has kept. */
    private long store(String key, long count) {
        db.getAtomicLong(key).set(count);
        return count;
    }

    /** Two threads race. Without mutual exclusion, both could increment the key. */
    private long lock(String key) {
        var counter = db.getAtomicLong(key);
        long before = counter.get();
        Runnable incrementIfUnchanged = () -> {
            var lock = db.getLock(key + ":lock");
            lock.lock();
            try {
                if (counter.get() == before) counter.incrementAndGet();
            } finally {
                lock.unlock();
            }
        };
        var rival = CompletableFuture.runAsync(incrementIfUnchanged);
        incrementIfUnchanged.run();
        rival.join();
        return counter.get();
    }

    private long queue(String key) throws Exception {
        var queue = db.<String>getBlockingQueue(key + ":queue");
        String item = UUID.randomUUID().toString();
        var taken = queue.pollAsync(20, TimeUnit.SECONDS);
        queue.add(item);
        Apps.require(item.equals(taken.get()), "an item was lost or repeated");
        return plain(key);
    }

    private Object topic(String key) throws Exception {
        String id = UUID.randomUUID().toString();
        return messages.await(id, key, () -> db.getTopic("topic").publish(id));
    }

    /** Counts in an entry that lives long, and waits until another entry expires. */
    private long cache(String key) throws Exception {
        var map = db.<String, Long>getMapCache(key + ":map");
        map.put("count", map.getOrDefault("count", 0L) + 1, 1, TimeUnit.HOURS);
        map.put("brief", 0L, 50, TimeUnit.MILLISECONDS);
        while (map.containsKey("brief")) Thread.sleep(20);
        return store(key, map.get("count"));
    }

    private long limiter(String key) {
        var limiter = db.getRateLimiter(key + ":limiter");
        limiter.trySetRate(RateType.OVERALL, PERMITS, Duration.ofDays(1));
        Apps.require(limiter.tryAcquire(), "the limiter has no permit");
        return store(key, PERMITS - limiter.availablePermits());
    }

    private long bloom(String key) {
        var filter = db.<Long>getBloomFilter(key + ":filter");
        filter.tryInit(100_000, 0.001);
        long count = db.getAtomicLong(key).get();
        Apps.require(count == 0 || filter.contains(count), "the filter lost an item");
        Apps.require(filter.add(count + 1), "the filter already had a new item");
        return plain(key);
    }
}
