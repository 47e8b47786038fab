import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.ConfigResource;

/** Runs a broker and a controller, and applies changed secrets to them. */
public class Member {
    static final String CONFIG = "/secrets/server.properties";

    public static void main(String[] args) {
        try {
            Monitor.serve();
            String certificate = writeKeystore();
            Config.write(CONFIG, Config.broker());
            Config.write("/secrets/client.properties", Config.client());
            Volume.prepare();
            Monitor.state = "starting";
            ActionServer.start((action, parameters, out) -> new Actions(parameters, out).run(action));
            Thread follow = new Thread(() -> follow(certificate), "follow");
            follow.setDaemon(true);
            follow.start();
        } catch (Exception e) { // the HTTP server would keep the process alive
            System.err.println(e instanceof IllegalArgumentException ? e.getMessage() : e);
            System.exit(1);
        }
        Runtime.getRuntime().addShutdownHook(new Thread(Member::limitHandover));
        kafka.Kafka.main(new String[] {CONFIG});
    }

    /**
     * Interrupts the broker's wait for the controller to approve its shutdown, after which it closes its logs. Without a quorum, as
     * when all members stop, it would wait for five minutes, which no setting changes, and be killed.
     */
    static void limitHandover() {
        new Thread(() -> { // the JVM waits only for the hooks themselves
            org.apache.kafka.common.utils.Utils.sleep(30_000); // half of kill_timeout
            Thread.getAllStackTraces().forEach((thread, stack) -> {
                for (int i = 1; i < stack.length; i++) {
                    if (stack[i - 1].toString().contains("CompletableFuture.get(") && stack[i].toString().contains("BrokerServer.shutdown(")
                            && thread.getState() == Thread.State.TIMED_WAITING) {
                        System.err.println("No controller has approved the shutdown. Stopping without a handover.");
                        thread.interrupt();
                    }
                }
            });
        }).start();
    }

    static boolean run(String... command) throws IOException, InterruptedException {
        return new ProcessBuilder(command).inheritIO().start().waitFor() == 0;
    }

    /** Converts the certificate for clients, and returns its source. Kafka reads a key only in PKCS #8. */
    static String writeKeystore() throws IOException, InterruptedException {
        String source = Config.secret("server.pem");
        if (!run("sh", "-c", "{ sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' $0 && openssl pkey -in $0; } >$1.new && mv $1.new $1", "/secrets/server.pem", Config.KEYSTORE)) {
            throw new IllegalArgumentException("the variable in tls_certificate has no valid key");
        }
        return source;
    }

    /** Reports the member as ready once it is in sync, for which a rolling upgrade waits. Then follows the password and the certificate. */
    static void follow(String certificate) {
        String applied = null, failure = "";
        while (true) {
            try {
                Thread.sleep(1000);
                String password = Config.secret("password");
                boolean renewed = !Config.secret("server.pem").equals(certificate);
                if (!Monitor.running() || password.equals(applied) && !renewed) {
                    continue;
                }
                try (Admin admin = Admin.create(Config.client())) {
                    if (!password.equals(applied)) {
                        Actions.setPassword(admin, "app", password);
                        if (applied == null) {
                            awaitSync(admin);
                        }
                        Files.writeString(Path.of("/secrets/applied"), applied = password);
                        Monitor.state = "ready";
                    }
                    if (renewed) {
                        String source = writeKeystore();
                        reloadKeystore(admin);
                        certificate = source;
                    }
                }
            } catch (IOException | ExecutionException | InterruptedException | KafkaException | IllegalArgumentException e) {
                if (!failure.equals(e.toString())) {
                    System.err.println("cannot apply the password or the certificate yet: " + (failure = e.toString()));
                }
            }
        }
    }

    /** Setting the location, even to the same value, makes the broker read the file again. */
    static void reloadKeystore(Admin admin) throws ExecutionException, InterruptedException {
        var change = new AlterConfigOp(new ConfigEntry(Config.KEYSTORE_SETTING, Config.KEYSTORE), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.BROKER, String.valueOf(Config.INDEX)), List.of(change))).all().get();
    }

    /** Ignores partitions without a leader, because the action that repairs them needs a ready member. */
    static void awaitSync(Admin admin) throws ExecutionException, InterruptedException {
        for (;; Thread.sleep(1000)) {
            long behind = Actions.describeTopics(admin).stream().flatMap(t -> t.partitions().stream())
                .filter(p -> Actions.hasLeader(p) && Actions.hasSelf(p.replicas()) && !Actions.hasSelf(p.isr())).count();
            if (behind == 0) {
                return;
            }
            Monitor.state = "catching up with " + behind + " partitions";
        }
    }
}
