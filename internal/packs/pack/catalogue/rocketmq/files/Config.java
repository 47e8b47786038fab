import com.alibaba.fastjson2.JSON;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.common.MixAll;

/** The settings of a member. */
class Config {
    static final int INDEX = Integer.parseInt(System.getenv("BERTH_ALLOC_INDEX"));
    static final int REPLICAS = Integer.parseInt(System.getenv("REPLICAS"));
    static final boolean REPLICATED = REPLICAS > 1;
    /** The names are stored with the data, so they do not depend on the installation's. */
    static final String CLUSTER = "DefaultCluster", BROKER = "broker-a";
    static final String SELF = address(INDEX, "BROKER"), STORE = "/data/store";

    static String secret(String name) throws IOException {
        return Files.readString(Path.of("/secrets", name));
    }

    static String host(int index) {
        return "m" + index + "." + System.getenv("DOMAIN");
    }

    static String address(int index, String port) {
        return host(index) + ":" + System.getenv("BERTH_PORT_" + port);
    }

    static String addresses(String port) {
        return IntStream.range(0, REPLICAS).mapToObj(i -> address(i, port)).collect(Collectors.joining(";"));
    }

    static String write(String name, Properties p) throws IOException {
        Path path = Path.of("/secrets", name + ".properties");
        try (var out = Files.newOutputStream(path)) {
            p.store(out, null);
        }
        return path.toString();
    }

    /** Returns the path of the name server's and the controller's settings. */
    static String nameServer() throws IOException {
        Properties p = new Properties();
        p.put("listenPort", System.getenv("BERTH_PORT_CLIENT"));
        p.put("kvConfigPath", "/data/namesrv/kvConfig.json");
        p.put("enableControllerInNamesrv", String.valueOf(REPLICATED));
        p.put("controllerDLegerGroup", "controllers");
        p.put("controllerDLegerSelfId", "n" + INDEX);
        p.put("controllerDLegerPeers", IntStream.range(0, REPLICAS).mapToObj(i -> "n" + i + "-" + address(i, "CONTROLLER")).collect(Collectors.joining(";")));
        p.put("controllerStorePath", "/data/controller");
        p.put("mappedFileSize", String.valueOf(16 << 20));
        p.put("enableElectUncleanMaster", "true"); // restricted by Election
        return write("namesrv", p);
    }

    /** Returns the path of the broker's settings. */
    static String broker() throws Exception {
        Properties p = settings();
        p.put("brokerClusterName", CLUSTER);
        p.put("brokerName", BROKER);
        p.put("brokerIP1", host(INDEX));
        p.put("brokerIP2", host(INDEX));
        p.put("listenPort", System.getenv("BERTH_PORT_BROKER"));
        p.put("haListenPort", System.getenv("BERTH_PORT_REPLICATION"));
        p.put("namesrvAddr", addresses("CLIENT"));
        p.put("storePathRootDir", STORE);
        p.put("mappedFileSizeCommitLog", String.valueOf(128 << 20));
        if (REPLICATED) {
            p.put("enableControllerMode", "true");
            p.put("controllerAddr", addresses("CONTROLLER"));
            p.put("brokerRole", "SLAVE"); // until it is elected
            p.put("brokerId", "-1");
            p.put("messageStorePlugIn", ReplicatedStore.class.getName());
        }
        p.put("authenticationEnabled", "true");
        p.put("authorizationEnabled", "true");
        p.put("authenticationMetadataProvider", "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider");
        p.put("authorizationMetadataProvider", "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider");
        p.put("innerClientAuthenticationCredentials", JSON.toJSONString(Map.of("accessKey", "admin", "secretKey", secret("admin-password"))));
        p.put("metricsExporterType", "PROM");
        p.put("metricsPromExporterHost", "0.0.0.0");
        p.put("metricsPromExporterPort", System.getenv("BERTH_PORT_METRICS"));
        return write("broker", p);
    }

    /** Returns the user's settings. It refuses unknown names and invalid values, which RocketMQ would ignore. */
    static Properties settings() throws Exception {
        Properties wanted = new Properties(), effective = new Properties();
        for (String line : Files.readAllLines(Path.of("/local/settings"))) {
            String[] pair = line.split("=", 2);
            wanted.put(pair[0], pair[1]);
        }
        var parsed = BrokerStartup.configFileToConfigContext(write("broker", wanted));
        for (Object config : List.of(parsed.getBrokerConfig(), parsed.getMessageStoreConfig(), parsed.getNettyServerConfig())) {
            effective.putAll(MixAll.object2Properties(config));
        }
        for (String name : wanted.stringPropertyNames()) {
            String value = wanted.getProperty(name), got = effective.getProperty(name);
            if (!value.equalsIgnoreCase(got) && !(value + ".0").equals(got)) {
                throw new IllegalArgumentException("RocketMQ does not accept " + name + "=" + value + "; correct the value settings");
            }
        }
        return wanted;
    }
}
