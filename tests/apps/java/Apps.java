import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.concurrent.Executors;

/** Counts with one Java library. tests/real/compiled_apps.py describes the input and output. */
public class Apps {
    static final String HOST = "127.0.0.1";
    static final String INCR_SCRIPT = "return redis.call('INCR', KEYS[1])";

    /** Adds 1 to the integer in a key, and returns the new value. */
    interface Call {
        Object increment(String key) throws Exception;
    }

    static void require(boolean condition, String failure) {
        if (!condition) throw new IllegalStateException(failure);
    }

    static long number(String value) {
        return value == null ? 0 : Long.parseLong(value);
    }

    private static Object answer(Call call, String key) {
        try {
            return call.increment(key);
        } catch (Exception error) {
            error.printStackTrace();
            return "error " + error.toString().replaceAll("\\s+", " ");
        }
    }

    public static void main(String[] args) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1); // the libraries' threads would keep the process alive
        });
        int port = Integer.parseInt(args[1]);
        Map<String, Call> calls = switch (args[0]) {
            case "jedis" -> new JedisCalls(port).all();
            case "lettuce" -> new LettuceCalls(port).all();
            case "redisson" -> new RedissonCalls(port).all();
            case "spring-session" -> new SessionCalls(port).all();
            default -> throw new IllegalArgumentException("unknown library " + args[0]);
        };
        System.out.println(String.join(" ", calls.keySet()));
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            String kind = line.split(" ")[0], key = line.split(" ")[1];
            threads.execute(() -> System.out.println(kind + " " + answer(calls.get(kind), key)));
        });
        System.exit(0);
    }
}
