#!/bin/sh
# With its default options, Redisson 4.8.0 returns false from an RAtomicLong.compareAndSet that has succeeded, if the reply is lost. It resends the script,
# which then sees its own write, so the usual loop applies an update twice. incrementAndGet is protected against resending and throws, but not inside a batch.
#
# Output seen on 2027-01-02, with Redis 7.0.15:
#   increment: RedisResponseTimeoutException, value 1; in a batch: [2], value 2; compareAndSet(0, 1): false, value 1
#
# Needs Debian 12's package archive, JDK 17 and Maven; changes nothing outside a temporary folder, and listens on loopback, at PORT and one other port.
set -eu
port=${PORT:-21570}
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
cat >pom.xml <<'END'
<project><modelVersion>4.0.0</modelVersion><groupId>finding</groupId><artifactId>finding</artifactId><version>1</version><dependencies>
<dependency><groupId>org.redisson</groupId><artifactId>redisson</artifactId><version>4.8.0</version></dependency>
</dependencies></project>
END
mvn -q -B -Dmaven.repo.local="$here/maven" org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies -DoutputDirectory=lib >/dev/null 2>&1

LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >log 2>&1 &
server=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done

cat >Lost.java <<'END'
import java.net.*;
import java.util.concurrent.*;
import org.redisson.Redisson;
import org.redisson.api.RAtomicLong;
import org.redisson.config.Config;

public class Lost {
    static volatile boolean armed;

    static void spawn(Callable<?> work) {
        new Thread(new FutureTask<>(work)).start();
    }

    // If armed, closes the connection instead of relaying the next integer reply.
    static Object relay(Socket from, Socket to) throws Exception {
        try (from; to) {
            var data = new byte[65536];
            for (int size; (size = from.getInputStream().read(data)) > 0; to.getOutputStream().write(data, 0, size))
                if (armed && data[0] == ':') return armed = false;
        }
        return null;
    }

    static String lose(RAtomicLong counter, Callable<?> call) {
        Object result;
        counter.set(0);
        armed = true;
        try {
            result = call.call();
        } catch (Exception error) {
            result = error.getClass().getSimpleName();
        }
        return result + ", value " + counter.get();
    }

    public static void main(String[] args) throws Exception {
        var listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
        spawn(() -> {
            while (true) {
                Socket client = listener.accept(), server = new Socket("127.0.0.1", Integer.parseInt(args[0]));
                spawn(() -> relay(client, server));
                spawn(() -> relay(server, client));
            }
        });
        var config = new Config();
        config.useSingleServer().setAddress("redis://127.0.0.1:" + listener.getLocalPort());
        var db = Redisson.create(config);
        var counter = db.getAtomicLong("counter");
        var batch = db.createBatch();
        batch.getAtomicLong("counter").incrementAndGetAsync();
        System.out.println("increment: " + lose(counter, counter::incrementAndGet)
            + "; in a batch: " + lose(counter, () -> batch.execute().getResponses())
            + "; compareAndSet(0, 1): " + lose(counter, () -> counter.compareAndSet(0, 1)));
        System.exit(0);
    }
}
END
result=$(timeout 120 java -cp 'lib/*' Lost.java "$port" 2>/dev/null)
echo "$result"
[ "$result" = "increment: RedisResponseTimeoutException, value 1; in a batch: [2], value 2; compareAndSet(0, 1): false, value 1" ]
