import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import kafka.tools.StorageTool;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Uuid;

/** Decides whether a member may start on its volume, and formats an empty one. */
class Volume {
    static final Path MEMBERS = Path.of("/data/members");

    static void prepare() throws IOException, InterruptedException, CertificateException {
        if (!Files.exists(Path.of("/data/kafka/meta.properties"))) {
            String id = awaitClusterId();
            Files.writeString(MEMBERS, String.valueOf(Config.REPLICAS));
            Member.run("sync", MEMBERS.toString());
            if (StorageTool.execute(new String[] {"format", "--config", Member.CONFIG, "--cluster-id=" + id}, System.err) != 0) {
                throw new IOException("cannot format the volume");
            }
        }
        String members = Files.readString(MEMBERS);
        if (!members.equals(String.valueOf(Config.REPLICAS))) {
            throw new IllegalArgumentException("the data is from an installation with " + members + " members; restore it with replicas=" + members);
        }
        store("adopted");
    }

    static boolean store(String command) throws IOException, InterruptedException {
        return Member.run("sh", "/local/store.sh", command);
    }

    /** Returns the same ID on every member, because they share the CA's key. */
    static String newClusterId() throws IOException, CertificateException {
        var ca = CertificateFactory.getInstance("X.509").generateCertificate(new ByteArrayInputStream(Config.secret("ca.pem").getBytes()));
        UUID id = UUID.nameUUIDFromBytes(ca.getPublicKey().getEncoded());
        return new Uuid(id.getMostSignificantBits() >>> 1, id.getLeastSignificantBits()).toString(); // it must not start with "-"
    }

    /** Returns the ID for an empty volume. It waits until the others have a leader, so that an empty member never decides an election. */
    static String awaitClusterId() throws IOException, InterruptedException, CertificateException {
        for (; !store("may-create"); Thread.sleep(2000)) {
            if (Config.REPLICAS == 1) {
                continue;
            }
            try (Admin admin = Admin.create(Config.client())) {
                admin.describeMetadataQuorum().quorumInfo().get();
                Files.deleteIfExists(Monitor.REFUSAL);
                awaitOtherLeaders(admin);
                System.err.println("The other members have the data. Copying it from them.");
                return admin.describeCluster().clusterId().get();
            } catch (ExecutionException | KafkaException e) {
                System.err.println("The volume is empty. Waiting for a quorum of the other members: " + e.getMessage());
            }
        }
        return newClusterId();
    }

    /**
     * Waits until no partition depends on this member's lost copy. If no other copy is known to be complete, as after a power
     * failure of all members, Kafka elects the last leader even if that is empty, and the other members then delete their messages.
     */
    static void awaitOtherLeaders(Admin admin) throws ExecutionException, InterruptedException {
        for (;; Thread.sleep(2000)) {
            List<String> topics = Actions.describeTopics(admin).stream()
                .filter(t -> t.partitions().stream().anyMatch(p -> Actions.hasSelf(p.replicas()) && (!Actions.hasLeader(p) || Actions.hasSelf(p.isr()))))
                .map(TopicDescription::name).toList();
            if (topics.isEmpty()) {
                return;
            }
            Monitor.state = "The volume is empty, and no other member is known to have all messages of " + String.join(", ", topics)
                + ". If this lasts, run the action elect-leaders, or restore a backup.";
        }
    }
}
