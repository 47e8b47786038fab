#!/usr/bin/env bash
# A JAR of 64 MiB and a WAR serve behind a load balancer, scale to zero, and can be rolled back.
# pack: java-app
# needs: haproxy javac jar busybox
# shellcheck disable=SC2016 # single quotes protect text for other programs
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

url() { berth get load_balancer shop | grep -oE 'https?://[^ ,]+' | first_line; }
call() { curl -ksS --noproxy '*' -m 180 -u "app:$(secret shop/password)" "$(url)$1" "${@:2}"; }
stopped() { [ -z "$(instances shop 2>/dev/null)" ]; }
cd "$LAB"
mkdir -p jar war/WEB-INF/classes broken/WEB-INF

cat >Main.java <<'END'
import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;

public class Main {
  public static void main(String[] args) throws Exception {
    long size = Main.class.getResourceAsStream("/ballast").transferTo(java.io.OutputStream.nullOutputStream());
    byte[] body = ("jar " + size + " " + System.getProperty("colour") + " " + String.join("|", args)).getBytes();
    HttpServer server = HttpServer.create(new InetSocketAddress(System.getenv("SERVER_ADDRESS"), Integer.parseInt(System.getenv("PORT"))), 0);
    server.createContext("/", e -> { e.sendResponseHeaders(200, body.length); e.getResponseBody().write(body); e.close(); });
    server.start();
  }
}
END
# The servlet is compiled against a stub of javax.servlet, as an application for Tomcat 9 would be against the API.
mkdir -p api/javax/servlet
echo 'package javax.servlet; public interface ServletRequest {}' >api/javax/servlet/ServletRequest.java
echo 'package javax.servlet; public interface ServletResponse { java.io.PrintWriter getWriter(); }' >api/javax/servlet/ServletResponse.java
echo 'package javax.servlet; public abstract class GenericServlet {}' >api/javax/servlet/GenericServlet.java
echo 'import javax.servlet.*; public class Old extends GenericServlet { public void service(ServletRequest q, ServletResponse r) { r.getWriter().print("javax servlet"); } }' >Old.java
javac -J-XX:TieredStopAtLevel=1 --release 17 -d jar Main.java Old.java api/javax/servlet/*.java
mv jar/Old.class war/WEB-INF/classes
head -c 64M /dev/urandom >jar/ballast
jar -c -0 -f shop.jar -e Main -C jar .
echo 'war <%= 6 * 7 %>' >war/index.jsp
echo '<web-app><servlet><servlet-name>old</servlet-name><servlet-class>Old</servlet-class></servlet>
<servlet-mapping><servlet-name>old</servlet-name><url-pattern>/old</url-pattern></servlet-mapping></web-app>' >war/WEB-INF/web.xml
jar -c -f shop.war -C war .
echo '<web-app><listener><listener-class>Missing</listener-class></listener></web-app>' >broken/WEB-INF/web.xml
jar -c -f broken.war -C broken .

say 'A JAR, which requires the password'
show berth pack install java-app shop -upload app=shop.jar -set memory=256MiB -set 'java_options=["-Dcolour=dark red"]' -set 'args=["a b", "$(c)"]'
expected='^jar 67108864 dark red a b\|\$\(c\)$'
prints "$expected" call /
prints '401 Unauthorized' call / -u app:wrong

say 'Scaling to zero, and a request that starts an instance'
show berth pack upgrade shop -set idle_after=2s -set stop_after=2s
until_true stopped
prints "$expected" call /

say 'A WAR with a JSP and a javax servlet, and a rollback to the JAR'
show berth pack upgrade shop -upload app=shop.war -set min=1
prints '^war 42' call /
prints '^javax servlet' call /old
show berth pack rollback shop
prints "$expected" call /

say 'A WAR that fails to start gets no requests'
show berth pack upgrade shop -set min=1
berth pack upgrade shop -upload app=broken.war >broken.log 2>&1 &
upgrade=$!
checks() { instances shop | awk '$2 == "false" { print $6 }' | xargs -r -n 1 berth alloc status; }
until_true prints 'deployed: status 503|exit' checks
prints "$expected" call /
kill $upgrade
! wait $upgrade || fail 'the broken WAR was deployed'

say 'A public WAR from a URL'
busybox httpd -f -p 127.0.0.1:8000 &
until_true berth pack upgrade shop -unset app -set url=http://127.0.0.1:8000/shop.war -set sha256="$(sha256sum <shop.war | cut -c -64)" -set public=true
prints '^war 42' curl -ksS --noproxy '*' "$(url)"
