import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.api.sync.RedisCommands;
import java.util.Map;

/** Lettuce, with one shared connection and one for each kind of transaction. */
class LettuceCalls {
    private final StatefulRedisConnection<String, String> shared;
    private final RedisCommands<String, String> forMulti, forWatch;

    LettuceCalls(int port) {
        var client = RedisClient.create(RedisURI.create(Apps.HOST, port));
        shared = client.connect();
        forMulti = client.connect().sync();
        forWatch = client.connect().sync();
    }

    Map<String, Apps.Call> all() {
        return Map.of(
            "plain", shared.sync()::incr,
            "script", key -> shared.sync().eval(Apps.INCR_SCRIPT, ScriptOutputType.INTEGER, key),
            "pipeline", this::pipeline,
            "multi", this::multi,
            "watch", this::watch);
    }

    private Object pipeline(String key) throws Exception {
        var write = shared.async().incr(key);
        var read = shared.async().get(key);
        write.get();
        return read.get();
    }

    private Object multi(String key) {
        forMulti.multi();
        forMulti.incr(key);
        forMulti.incr(key + ":copy");
        var values = forMulti.exec();
        Apps.require(values.get(0).equals(values.get(1)), "the copy differs");
        return values.get(0);
    }

    private Object watch(String key) {
        while (true) {
            forWatch.watch(key);
            long value = Apps.number(forWatch.get(key)) + 1;
            forWatch.multi();
            forWatch.set(key, Long.toString(value));
            if (!forWatch.exec().wasDiscarded()) return value;
        }
    }
}
