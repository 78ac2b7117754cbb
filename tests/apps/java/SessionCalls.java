import java.time.Duration;
import java.util.Map;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.SessionCreatedEvent;
import org.springframework.session.events.SessionDeletedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/** Spring Session's indexed repository, which enables and uses keyspace events, over Lettuce. */
class SessionCalls {
    @EnableRedisIndexedHttpSession
    static class Defaults {}

    private final FindByIndexNameSessionRepository<Session> sessions;
    private final StringRedisTemplate db;
    private final Deliveries events = new Deliveries(this::plain);

    @SuppressWarnings("unchecked")
    SessionCalls(int port) {
        var context = new AnnotationConfigApplicationContext();
        var connections = new LettuceConnectionFactory(Apps.HOST, port);
        context.registerBean(LettuceConnectionFactory.class, () -> connections);
        context.register(Defaults.class);
        context.addApplicationListener(event -> {
            if (event instanceof SessionCreatedEvent e) events.deliver("new " + e.getSessionId());
            if (event instanceof SessionDeletedEvent e) events.deliver("del " + e.getSessionId());
            if (event instanceof SessionExpiredEvent e) events.deliver("exp " + e.getSessionId());
        });
        context.refresh();
        sessions = context.getBean(FindByIndexNameSessionRepository.class);
        db = new StringRedisTemplate(connections);
    }

    Map<String, Apps.Call> all() {
        return Map.of(
            "plain", this::plain,
            "attribute", this::attribute,
            "created", this::created,
            "deleted", this::deleted,
            "expired", this::expired);
    }

    private Object plain(String key) {
        return db.opsForValue().increment(key);
    }

    /** Counts in the session of the user `key`, and changes its id as a login does. */
    private Object attribute(String key) {
        var found = sessions.findByPrincipalName(key).values();
        Apps.require(found.size() <= 1, "the user has several sessions");
        Session session = found.stream().findAny().orElseGet(sessions::createSession);
        long count = session.getAttributeOrDefault("count", 0L) + 1;
        session.setAttribute(FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME, key);
        session.setAttribute("count", count);
        session.changeSessionId();
        sessions.save(session);
        db.opsForValue().set(key, Long.toString(count));
        return count;
    }

    private Object created(String key) throws Exception {
        Session session = sessions.createSession();
        return events.await("new " + session.getId(), key, () -> sessions.save(session));
    }

    private Object deleted(String key) throws Exception {
        Session session = sessions.createSession();
        String id = session.getId();
        sessions.save(session);
        Object count = events.await("del " + id, key, () -> sessions.deleteById(id));
        Apps.require(sessions.findById(id) == null, "the deleted session exists");
        return count;
    }

    private Object expired(String key) throws Exception {
        Session session = sessions.createSession();
        session.setMaxInactiveInterval(Duration.ofSeconds(1));
        return events.await("exp " + session.getId(), key, () -> sessions.save(session));
    }
}
