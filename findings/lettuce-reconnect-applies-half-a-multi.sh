#!/bin/sh
# With its default options, Lettuce 7.9.0 applies half of a transaction if the connection closes between MULTI and EXEC. The server discards the queued
# commands. Lettuce reconnects and sends the remaining ones without MULTI, so they run at once. Only EXEC fails. autoReconnect(false) prevents this.
#
# Output seen on 2027-01-01, with Redis 7.0.15:
#   default: ERR EXEC without MULTI, debit null, credit 1; without reconnecting: rejected, debit null, credit null
#
# Needs Debian 12's package archive, JDK 17 and Maven; changes nothing outside a temporary folder, and listens on loopback port PORT.
set -eu
port=${PORT:-21560}
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
cat >pom.xml <<'END'
<project><modelVersion>4.0.0</modelVersion><groupId>finding</groupId><artifactId>finding</artifactId><version>1</version><dependencies>
<dependency><groupId>io.lettuce</groupId><artifactId>lettuce-core</artifactId><version>7.9.0.RELEASE</version></dependency>
</dependencies></project>
END
mvn -q -B -Dmaven.repo.local="$here/maven" org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies -DoutputDirectory=lib >/dev/null 2>&1

LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >log 2>&1 &
server=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done

cat >Transfer.java <<'END'
import io.lettuce.core.*;

public class Transfer {
    static String transfer(String port, ClientOptions options) throws Exception {
        var client = RedisClient.create("redis://127.0.0.1:" + port);
        client.setOptions(options);
        var admin = client.connect().sync();
        var app = client.connect().sync();
        long id = app.clientId();
        String outcome = "committed";
        admin.flushall();
        try {
            app.multi();
            app.decr("debit");
            Thread.sleep(1000);
            admin.clientKill(KillArgs.Builder.id(id));
            Thread.sleep(2000);
            app.incr("credit");
            app.exec();
        } catch (RedisException error) {
            outcome = error instanceof RedisCommandExecutionException ? error.getMessage() : "rejected";
        }
        return outcome + ", debit " + admin.get("debit") + ", credit " + admin.get("credit");
    }

    public static void main(String[] args) throws Exception {
        System.out.println("default: " + transfer(args[0], ClientOptions.create())
            + "; without reconnecting: " + transfer(args[0], ClientOptions.builder().autoReconnect(false).build()));
        System.exit(0);
    }
}
END
result=$(java -cp 'lib/*' Transfer.java "$port" 2>/dev/null)
echo "$result"
[ "$result" = "default: ERR EXEC without MULTI, debit null, credit 1; without reconnecting: rejected, debit null, credit null" ]
