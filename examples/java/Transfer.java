import redis.clients.jedis.UnifiedJedis;

/** An exactly-once transfer with an unmodified Jedis. */
class Transfer {
    private static final String SCRIPT = """
        if tonumber(redis.call('GET', KEYS[1]) or 0) < tonumber(ARGV[1]) then return 0 end
        redis.call('DECRBY', KEYS[1], ARGV[1])
        redis.call('INCRBY', KEYS[2], ARGV[1])
        return 1""";

    /**
     * Moves the amount between two accounts atomically. Returns false if the balance is too low.
     * After an exception, call it again with the same id, such as an order number.
     */
    static boolean run(UnifiedJedis db, String id, String from, String to, int amount)
            throws InterruptedException {
        if (amount <= 0) throw new IllegalArgumentException("the amount must be positive");
        return Retry.once(db, id, "EVAL", SCRIPT, 2, from, to, amount).equals(1L);
    }
}
