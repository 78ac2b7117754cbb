import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/** Increments a key for each delivery of a message, so that a duplicate changes the count. */
class Deliveries {
    private record Expected(String key, CompletableFuture<Object> value) {}

    private final Map<String, Expected> messages = new ConcurrentHashMap<>();
    private final Apps.Call counter;

    Deliveries(Apps.Call counter) {
        this.counter = counter;
    }

    /** Runs `send`, and returns the key's value after the delivery. Times out if there is none. */
    Object await(String message, String key, Runnable send) throws Exception {
        var expected = new Expected(key, new CompletableFuture<>());
        messages.put(message, expected);
        send.run();
        return expected.value.get(20, TimeUnit.SECONDS);
    }

    /** Returns at once, because a library may call it on its event loop. */
    void deliver(String message) {
        var expected = messages.get(message);
        if (expected == null) return;
        CompletableFuture.runAsync(() -> {
            try {
                expected.value.complete(counter.increment(expected.key));
            } catch (Exception error) {
                expected.value.completeExceptionally(error);
            }
        });
    }
}
