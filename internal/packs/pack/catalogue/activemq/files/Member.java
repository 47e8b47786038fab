import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.activemq.broker.BrokerFactory;
import org.apache.activemq.broker.BrokerPlugin;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.region.RegionBroker;
import org.apache.activemq.security.AuthenticationUser;
import org.apache.activemq.security.SimpleAuthenticationPlugin;

/** Runs the broker of activemq.xml, and serves its metrics. The passwords are set here, because Spring would evaluate them. */
public class Member {
    public static void main(String[] args) {
        try {
            run(BrokerFactory.createBroker("xbean:file:/local/activemq.xml"));
        } catch (Exception e) {
            e.printStackTrace();
        }
        System.exit(1);
    }

    static void run(BrokerService broker) throws Exception {
        String app = secret("password"), network = secret("network-password");
        var users = List.of(new AuthenticationUser("app", app, "users"), new AuthenticationUser("network", network, "users"));
        broker.setPlugins(new BrokerPlugin[] {new SimpleAuthenticationPlugin(users)});
        broker.getNetworkConnectors().forEach(connector -> connector.setPassword(network));
        broker.setRestartAllowed(false);
        broker.start();
        Files.writeString(Path.of("/secrets/password.used"), app);

        System.setProperty("sun.net.httpserver.maxReqTime", "5");
        var server = HttpServer.create(new InetSocketAddress(Integer.parseInt(System.getenv("BERTH_PORT_METRICS"))), 0);
        server.createContext("/metrics", exchange -> respond(exchange, metrics(broker)));
        server.start();
        broker.waitUntilStopped();
    }

    static String secret(String name) throws IOException {
        return Files.readString(Path.of("/secrets", name)).stripTrailing();
    }

    static String metrics(BrokerService broker) {
        var out = new StringBuilder();
        out.append("activemq_connections " + broker.getCurrentConnections() + "\n");
        out.append("activemq_memory_used_percent " + broker.getSystemUsage().getMemoryUsage().getPercentUsage() + "\n");
        out.append("activemq_store_used_percent " + broker.getSystemUsage().getStoreUsage().getPercentUsage() + "\n");
        for (var queue : ((RegionBroker) broker.getRegionBroker()).getQueueRegion().getDestinationMap().values()) {
            String label = "{queue=\"" + queue.getName().replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n") + "\"} ";
            var statistics = queue.getDestinationStatistics();
            out.append("activemq_queue_messages" + label + statistics.getMessages().getCount() + "\n");
            out.append("activemq_queue_consumers" + label + statistics.getConsumers().getCount() + "\n");
            out.append("activemq_queue_enqueued_total" + label + statistics.getEnqueues().getCount() + "\n");
            out.append("activemq_queue_dequeued_total" + label + statistics.getDequeues().getCount() + "\n");
        }
        return out.toString();
    }

    static void respond(HttpExchange exchange, String text) throws IOException {
        try (exchange) {
            byte[] body = text.getBytes(StandardCharsets.UTF_8);
            exchange.getResponseHeaders().set("Content-Type", "text/plain; version=0.0.4");
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
        }
    }
}
