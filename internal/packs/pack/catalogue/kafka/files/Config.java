import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Properties;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import kafka.server.KafkaConfig;

/** The settings of a member and of its administrator. The members are a static KRaft quorum, so their data contains no voter's address. */
class Config {
    static final int INDEX = Integer.parseInt(System.getenv("BERTH_ALLOC_INDEX"));
    static final int REPLICAS = Integer.parseInt(System.getenv("REPLICAS"));
    static final String KEYSTORE_SETTING = "listener.name.client.ssl.keystore.location", KEYSTORE = "/secrets/clients.pem";

    static String address(int index, String port) {
        return "m" + index + "." + System.getenv("DOMAIN") + ":" + System.getenv("BERTH_PORT_" + port);
    }

    static String secret(String name) throws IOException {
        return Files.readString(Path.of("/secrets", name));
    }

    /** Returns the members' password in hexadecimal, so that no character is special in a JAAS configuration. */
    static String adminPassword() throws IOException {
        return HexFormat.of().formatHex(Files.readAllBytes(Path.of("/secrets/admin-password")));
    }

    static String login() throws IOException {
        return "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"" + adminPassword() + "\"";
    }

    /** Returns the settings of an administrator, who uses the listener of the members. */
    static Properties client() throws IOException {
        Properties p = new Properties();
        p.put("bootstrap.servers", IntStream.range(0, REPLICAS).mapToObj(i -> address(i, "INTERNAL")).collect(Collectors.joining(",")));
        p.put("default.api.timeout.ms", "30000");
        p.put("request.timeout.ms", "15000");
        p.put("security.protocol", "SASL_SSL");
        p.put("sasl.mechanism", "PLAIN");
        p.put("sasl.jaas.config", login() + ";");
        p.put("ssl.truststore.type", "PEM");
        p.put("ssl.truststore.location", "/secrets/ca.pem");
        return p;
    }

    static Properties broker() throws IOException {
        Properties p = new Properties();
        for (String line : Files.readAllLines(Path.of("/local/settings"))) {
            String[] pair = line.split("=", 2);
            if (!KafkaConfig.configDef().names().contains(pair[0])) { // Kafka would ignore it
                throw new IllegalArgumentException("Kafka has no setting " + pair[0] + "; remove it from the value settings");
            }
            p.put(pair[0], pair[1]);
        }
        List<String> listeners = new ArrayList<>(), advertised = new ArrayList<>();
        for (String name : List.of("CLIENT", "INTERNAL", "CONTROLLER")) {
            listeners.add(name + "://:" + System.getenv("BERTH_PORT_" + name));
            advertised.add(name + "://" + address(INDEX, name));
        }
        p.put("process.roles", "broker,controller");
        p.put("node.id", String.valueOf(INDEX));
        p.put("log.dirs", "/data/kafka");
        p.put("controller.quorum.voters", IntStream.range(0, REPLICAS).mapToObj(i -> i + "@" + address(i, "CONTROLLER")).collect(Collectors.joining(",")));
        p.put("listeners", String.join(",", listeners));
        p.put("advertised.listeners", String.join(",", advertised));
        p.put("listener.security.protocol.map", "INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL,CLIENT:" + System.getenv("CLIENT_PROTOCOL"));
        p.put("controller.listener.names", "CONTROLLER");
        p.put("inter.broker.listener.name", "INTERNAL");
        p.put("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        p.put("super.users", "User:admin;User:app");

        // The members' password is not in the metadata, so they can start on data from another installation.
        p.put("sasl.enabled.mechanisms", "PLAIN");
        p.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
        p.put("sasl.mechanism.controller.protocol", "PLAIN");
        for (String name : List.of("internal", "controller")) {
            p.put("listener.name." + name + ".plain.sasl.jaas.config", login() + " user_admin=\"" + adminPassword() + "\";");
        }
        p.put("listener.name.client.sasl.enabled.mechanisms", "SCRAM-SHA-512");
        p.put("listener.name.client.scram-sha-512.sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required;");

        p.put("ssl.truststore.type", "PEM");
        p.put("ssl.truststore.location", "/secrets/ca.pem");
        p.put("ssl.keystore.type", "PEM");
        p.put("ssl.keystore.location", "/secrets/member.pem");
        p.put("listener.name.client.ssl.keystore.type", "PEM");
        p.put(KEYSTORE_SETTING, KEYSTORE);
        p.put("ssl.allow.dn.changes", "true"); // in a renewed certificate
        p.put("ssl.allow.san.changes", "true");
        return p;
    }

    static void write(String file, Properties p) throws IOException {
        try (var out = Files.newOutputStream(Path.of(file))) {
            p.store(out, null);
        }
    }
}
