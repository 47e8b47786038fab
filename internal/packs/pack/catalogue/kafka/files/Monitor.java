import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.Executors;
import javax.management.JMException;
import javax.management.ObjectName;

/** Serves a member's readiness at /ready, and its metrics for Prometheus at /metrics. */
public class Monitor {
    static volatile String state = "starting";
    /** Has the reason while store.sh refuses an empty volume. */
    static final Path REFUSAL = Path.of("/tmp/refused");

    /** Each line has the name of a metric and of its MBean. */
    static final String METRICS = """
        kafka_broker_state kafka.server:type=KafkaServer,name=BrokerState
        kafka_partitions kafka.server:type=ReplicaManager,name=PartitionCount
        kafka_leader_partitions kafka.server:type=ReplicaManager,name=LeaderCount
        kafka_under_replicated_partitions kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions
        kafka_under_min_isr_partitions kafka.server:type=ReplicaManager,name=UnderMinIsrPartitionCount
        kafka_offline_partitions kafka.controller:type=KafkaController,name=OfflinePartitionsCount
        kafka_active_controller kafka.controller:type=KafkaController,name=ActiveControllerCount
        kafka_messages_in_total kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec
        kafka_bytes_in_total kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec
        kafka_bytes_out_total kafka.server:type=BrokerTopicMetrics,name=BytesOutPerSec
        kafka_failed_produce_requests_total kafka.server:type=BrokerTopicMetrics,name=FailedProduceRequestsPerSec
        """;

    static void serve() throws IOException {
        System.setProperty("sun.net.httpserver.maxReqTime", "3");
        HttpServer server = HttpServer.create(new InetSocketAddress(Integer.parseInt(System.getenv("BERTH_PORT_METRICS"))), 0);
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.createContext("/ready", Monitor::ready);
        server.createContext("/metrics", x -> reply(x, 200, metrics()));
        server.start();
    }

    static void ready(HttpExchange exchange) throws IOException {
        String text = Files.exists(REFUSAL) ? Files.readString(REFUSAL) : state.equals("ready") && !running() ? "the broker is not running" : state;
        reply(exchange, text.equals("ready") ? 200 : 503, text);
    }

    static void reply(HttpExchange exchange, int status, String text) throws IOException {
        try (exchange) {
            exchange.getResponseHeaders().set("Content-Type", "text/plain; version=0.0.4");
            exchange.sendResponseHeaders(status, text.getBytes().length);
            exchange.getResponseBody().write(text.getBytes());
        }
    }

    /** Returns null until the broker has registered the MBean. */
    static Number read(String bean, String attribute) {
        try {
            return (Number) ManagementFactory.getPlatformMBeanServer().getAttribute(new ObjectName(bean), attribute);
        } catch (JMException e) {
            return null;
        }
    }

    static boolean running() {
        Number value = read("kafka.server:type=KafkaServer,name=BrokerState", "Value");
        return value != null && value.intValue() == org.apache.kafka.metadata.BrokerState.RUNNING.value();
    }

    static String metrics() {
        StringBuilder text = new StringBuilder();
        METRICS.lines().map(line -> line.split(" ")).forEach(metric -> {
            boolean counter = metric[0].endsWith("_total");
            Number value = read(metric[1], counter ? "Count" : "Value");
            if (value != null) {
                text.append("# TYPE %1$s %2$s\n%1$s %3$s\n".formatted(metric[0], counter ? "counter" : "gauge", value));
            }
        });
        return text.toString();
    }
}
