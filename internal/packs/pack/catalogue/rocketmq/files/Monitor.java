import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.Executors;

/** Answers the health checks. */
class Monitor {
    static volatile String state = "starting";
    static volatile boolean full;
    /** Has the reason while store.sh refuses an empty volume. */
    static final Path REFUSAL = Path.of("/tmp/refused");

    static void serve() throws IOException {
        System.setProperty("sun.net.httpserver.maxReqTime", "3");
        HttpServer server = HttpServer.create(new InetSocketAddress(Integer.parseInt(System.getenv("BERTH_PORT_HEALTH"))), 0);
        server.setExecutor(Executors.newFixedThreadPool(3));
        server.createContext("/ready", x -> reply(x, state.equals("master") || state.equals("slave"), Files.exists(REFUSAL) ? Files.readString(REFUSAL) : state));
        server.createContext("/master", x -> reply(x, state.equals("master"), state));
        server.createContext("/space", x -> reply(x, !full, full ? "the broker refuses messages, because its volume is 90% full or has failed" : "ok"));
        server.start();
    }

    static void reply(HttpExchange exchange, boolean ok, String text) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(ok ? 200 : 503, text.getBytes().length);
            exchange.getResponseBody().write(text.getBytes());
        }
    }
}
