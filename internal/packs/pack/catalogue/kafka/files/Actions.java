import java.io.IOException;
import java.io.PrintStream;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.UserScramCredentialDeletion;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AccessControlEntryFilter;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourcePatternFilter;
import org.apache.kafka.common.resource.ResourceType;

/** The pack's actions. */
public class Actions {
    final Map<String, String> parameters;
    final String name;
    final PrintStream out;

    Actions(Map<String, String> parameters, PrintStream out) {
        this.parameters = parameters;
        this.name = parameters.get("name");
        this.out = out;
    }

    void run(String action) throws IOException, ExecutionException, InterruptedException {
        try (Admin admin = Admin.create(Config.client())) {
            switch (action) {
                case "members" -> members(admin);
                case "topics" -> topics(admin);
                case "create-topic" -> createTopic(admin);
                case "delete-topic" -> deleteTopic(admin);
                case "users" -> users(admin);
                case "create-user" -> createUser(admin);
                case "delete-user" -> deleteUser(admin);
                case "elect-leaders" -> electLeaders(admin);
                default -> throw new IllegalArgumentException("unknown action " + action);
            }
        }
    }

    void members(Admin admin) throws ExecutionException, InterruptedException {
        var quorum = admin.describeMetadataQuorum().quorumInfo().get();
        var brokers = admin.describeCluster().nodes().get();
        for (int i = 0; i < Config.REPLICAS; i++) {
            int id = i;
            boolean up = brokers.stream().anyMatch(n -> n.id() == id);
            out.println(Config.address(id, "CLIENT") + (id == quorum.leaderId() ? " leader" : " follower") + (up ? " up" : " down"));
        }
    }

    static Collection<TopicDescription> describeTopics(Admin admin) throws ExecutionException, InterruptedException {
        Set<String> names = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        return new TreeMap<>(admin.describeTopics(names).allTopicNames().get()).values();
    }

    static boolean hasLeader(TopicPartitionInfo p) {
        return p.leader() != null && p.leader().id() >= 0;
    }

    static boolean hasSelf(List<Node> nodes) {
        return nodes.stream().anyMatch(n -> n.id() == Config.INDEX);
    }

    void electLeaders(Admin admin) throws ExecutionException, InterruptedException {
        Set<TopicPartition> offline = new HashSet<>();
        for (TopicDescription t : describeTopics(admin)) {
            t.partitions().stream().filter(p -> !hasLeader(p)).forEach(p -> offline.add(new TopicPartition(t.name(), p.partition())));
        }
        List<String> failed = new ArrayList<>();
        admin.electLeaders(ElectionType.UNCLEAN, offline).partitions().get().forEach((partition, error) -> error.ifPresent(e -> failed.add(partition.toString())));
        if (!failed.isEmpty()) {
            throw new IllegalArgumentException("no running member has a copy of " + String.join(", ", failed) + "; start the members, or delete those topics");
        }
        out.println("Elected leaders for " + offline.size() + " partitions.");
    }

    void topics(Admin admin) throws ExecutionException, InterruptedException {
        for (TopicDescription t : describeTopics(admin)) {
            if (!t.isInternal()) {
                long behind = t.partitions().stream().filter(p -> p.isr().size() < p.replicas().size()).count();
                long offline = t.partitions().stream().filter(p -> !hasLeader(p)).count();
                out.printf("%s partitions=%d replicas=%d under-replicated=%d offline=%d%n", t.name(), t.partitions().size(), t.partitions().get(0).replicas().size(), behind, offline);
            }
        }
    }

    void createTopic(Admin admin) throws ExecutionException, InterruptedException {
        Map<String, String> config = new HashMap<>();
        for (String setting : parameters.get("config").split("\\s+")) {
            String[] pair = setting.split("=", 2);
            if (pair.length == 2) {
                config.put(pair[0], pair[1]);
            } else if (!setting.isEmpty()) {
                throw new IllegalArgumentException("invalid setting \"" + setting + "\" in config; use NAME=VALUE");
            }
        }
        int partitions = Integer.parseInt(parameters.get("partitions"));
        admin.createTopics(List.of(new NewTopic(name, Optional.of(partitions), Optional.empty()).configs(config))).all().get();
        out.println("Created topic " + name + ".");
    }

    void deleteTopic(Admin admin) throws ExecutionException, InterruptedException {
        if (!admin.listTopics().names().get().contains(name)) { // the list omits Kafka's own topics
            throw new IllegalArgumentException("topic " + name + " does not exist, or is internal");
        }
        admin.deleteTopics(List.of(name)).all().get();
        out.println("Deleted topic " + name + ".");
    }

    static Set<String> userNames(Admin admin) throws ExecutionException, InterruptedException {
        return new TreeSet<>(admin.describeUserScramCredentials().users().get());
    }

    static AclBindingFilter rulesOf(String user) {
        return new AclBindingFilter(ResourcePatternFilter.ANY, new AccessControlEntryFilter("User:" + user, null, AclOperation.ANY, AclPermissionType.ANY));
    }

    void users(Admin admin) throws ExecutionException, InterruptedException {
        for (String user : userNames(admin)) {
            Set<String> rules = new TreeSet<>();
            for (AclBinding b : admin.describeAcls(rulesOf(user)).values().get()) {
                String verb = (b.entry().permissionType() == AclPermissionType.DENY ? "DENY-" : "") + b.entry().operation();
                rules.add(verb + ":" + b.pattern().resourceType() + ":" + b.pattern().name() + (b.pattern().patternType() == PatternType.PREFIXED ? "*" : ""));
            }
            out.println(user + " " + (user.equals("app") ? "superuser" : String.join(" ", rules)));
        }
    }

    static void setPassword(Admin admin, String user, String password) throws ExecutionException, InterruptedException {
        if (password.isEmpty()) {
            throw new IllegalArgumentException("the password is empty; use berth pack upgrade NAME -secret password=@FILE");
        }
        admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user, new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), password))).all().get();
    }

    void checkUnreserved() {
        if (name.equals("app") || name.equals("admin")) {
            throw new IllegalArgumentException("the pack manages the user " + name);
        }
    }

    /** Sets the password last, so that an interrupted run can be repeated. */
    void createUser(Admin admin) throws ExecutionException, InterruptedException {
        checkUnreserved();
        if (userNames(admin).contains(name)) {
            throw new IllegalArgumentException("user " + name + " already exists; delete it first");
        }
        List<AclBinding> rules = new ArrayList<>();
        if (parameters.get("access").contains("read")) {
            rules.addAll(List.of(allow(AclOperation.READ, ResourceType.TOPIC), allow(AclOperation.READ, ResourceType.GROUP)));
        }
        if (parameters.get("access").contains("write")) {
            rules.addAll(List.of(allow(AclOperation.WRITE, ResourceType.TOPIC), allow(AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID)));
        }
        admin.deleteAcls(List.of(rulesOf(name))).all().get();
        admin.createAcls(rules).all().get();
        byte[] random = new byte[16];
        new SecureRandom().nextBytes(random);
        String password = HexFormat.of().formatHex(random);
        setPassword(admin, name, password);
        out.println(password);
    }

    AclBinding allow(AclOperation operation, ResourceType type) {
        String prefix = parameters.get("prefix");
        return new AclBinding(new ResourcePattern(type, prefix, prefix.equals("*") ? PatternType.LITERAL : PatternType.PREFIXED),
            new AccessControlEntry("User:" + name, "*", operation, AclPermissionType.ALLOW));
    }

    /** Deletes the permissions too, which stops the user's open connections from working. */
    void deleteUser(Admin admin) throws ExecutionException, InterruptedException {
        checkUnreserved();
        if (!userNames(admin).contains(name)) {
            throw new IllegalArgumentException("user " + name + " does not exist");
        }
        admin.deleteAcls(List.of(rulesOf(name))).all().get();
        admin.alterUserScramCredentials(List.of(new UserScramCredentialDeletion(name, ScramMechanism.SCRAM_SHA_512))).all().get();
        out.println("Deleted user " + name + ".");
    }
}
