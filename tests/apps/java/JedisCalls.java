import java.util.List;
import java.util.Map;
import redis.clients.jedis.RedisClient;

/** Jedis's pooled client. */
class JedisCalls {
    private final RedisClient db;

    JedisCalls(int port) {
        db = RedisClient.create(Apps.HOST, port);
    }

    Map<String, Apps.Call> all() {
        return Map.of(
            "plain", db::incr,
            "script", key -> db.eval(Apps.INCR_SCRIPT, List.of(key), List.of()),
            "pipeline", this::pipeline,
            "multi", this::multi,
            "watch", this::watch);
    }

    private Object pipeline(String key) {
        try (var pipeline = db.pipelined()) {
            pipeline.incr(key);
            var value = pipeline.get(key);
            pipeline.sync();
            return value.get();
        }
    }

    private Object multi(String key) {
        try (var tx = db.multi()) {
            tx.incr(key);
            tx.incr(key + ":copy");
            var values = tx.exec();
            Apps.require(values.get(0).equals(values.get(1)), "the copy differs: " + values);
            return values.get(0);
        }
    }

    private Object watch(String key) {
        while (true) {
            try (var tx = db.transaction(false)) {
                tx.watch(key);
                long value = Apps.number(db.get(key)) + 1;
                tx.multi();
                tx.set(key, Long.toString(value));
                if (tx.exec() != null) return value;
            }
        }
    }
}
