/* The search for the subscriptions that a message matches. */
#include "test.h"
#include "node/frontend/pubsub/pubsub_bus.h"

static void note_topic(void *ctx, struct topic *t)
{
    buf_printf(ctx, "%.*s ", (int)t->name.size, t->name.data);
}

/* Delivery matches only patterns with a subscription on this node, for which `link` stands. */
static void add_pattern(struct pubsub_bus *bus, const char *pattern, struct list *link)
{
    topic_set_remote_count(bus, TOPIC_PATTERN, bytes_str(pattern), 2, 1);
    list_push(&topic_find(bus, TOPIC_PATTERN, bytes_str(pattern))->subscriptions, link);
}

static void remove_pattern(struct pubsub_bus *bus, const char *pattern, struct list *link)
{
    list_remove(link);
    topic_set_remote_count(bus, TOPIC_PATTERN, bytes_str(pattern), 2, 0);
}

TEST(a_suspended_search_survives_the_removal_of_any_pattern)
{
    static const char *const patterns[] = {"*a?c*", "ac", "?*c", "a*"};
    static const char *const matched_without[] = {"?*c a* ", "*a?c* ?*c a* ", "*a?c* a* ",
                                                  "*a?c* ?*c "};
    const struct message message = {TOPIC_CHANNEL, BYTES("aaaaaaaabc")};
    for (size_t removed = 0; removed < 4; removed++) {
        struct pubsub_bus bus = {0};
        struct buf seen = {0};
        struct list links[4];
        bool was_removed = false;
        list_init(&bus.topics[TOPIC_PATTERN]);
        for (size_t i = 0; i < 4; i++) add_pattern(&bus, patterns[i], &links[i]);
        const struct topic *victim = topic_find(&bus, TOPIC_PATTERN, bytes_str(patterns[removed]));
        while (!topics_search(&bus, &bus.delivery, &message, &(int64_t){1}, note_topic, &seen)) {
            if (was_removed || bus.delivery.next != &victim->link || !bus.delivery.glob.pattern_at)
                continue;
            remove_pattern(&bus, patterns[removed], &links[removed]);
            was_removed = true;
        }
        buf_u8(&seen, 0);
        assert_true(was_removed);
        assert_string_equal((const char *)seen.data, matched_without[removed]);
        for (size_t i = 0; i < 4; i++) remove_pattern(&bus, patterns[i], &links[i]);
        map_deinit(&bus.by_name), buf_deinit(&seen);
    }
}
