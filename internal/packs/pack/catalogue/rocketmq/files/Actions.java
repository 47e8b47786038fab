import java.io.PrintStream;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.topic.TopicValidator;
import org.apache.rocketmq.remoting.protocol.body.AclInfo;
import org.apache.rocketmq.remoting.protocol.body.UserInfo;

/** The pack's actions. */
public class Actions extends Peers {
    final Map<String, String> parameters;
    final String name;
    final PrintStream out;

    Actions(Peers peers, Map<String, String> parameters, PrintStream out) {
        super(peers.admin);
        this.parameters = parameters;
        this.name = parameters.get("name");
        this.out = out;
    }

    void run(String action) throws Exception {
        switch (action) {
            case "members" -> members();
            case "topics" -> topics(master()).forEach((name, queues) -> out.println(name + " queues=" + queues));
            case "create-topic" -> createTopic();
            case "delete-topic" -> deleteTopic();
            case "users" -> users();
            case "create-user" -> createUser();
            case "delete-user" -> deleteUser();
            default -> throw new IllegalArgumentException("unknown action " + action);
        }
    }

    static void require(boolean condition, String otherwise) {
        if (!condition) {
            throw new IllegalArgumentException(otherwise);
        }
    }

    void members() throws Exception {
        Map<Long, String> brokers = brokers(), inSync = REPLICATED ? inSync() : brokers;
        for (int i = 0; i < REPLICAS; i++) {
            String broker = address(i, "BROKER");
            String role = broker.equals(brokers.get(0L)) ? "master" : brokers.containsValue(broker) ? "slave" : "down";
            out.println(broker + " " + role + (inSync.containsValue(broker) ? " in-sync" : " behind"));
        }
    }

    /** Returns the number of queues of each topic that users have created. */
    Map<String, Integer> topics(String broker) throws Exception {
        Map<String, Integer> topics = new TreeMap<>();
        admin.getAllTopicConfig(broker, 5000).getTopicConfigTable().forEach((name, config) -> topics.put(name, config.getWriteQueueNums()));
        topics.keySet().removeIf(name -> TopicValidator.isSystemTopic(name) || name.startsWith("%") || name.startsWith(CLUSTER) || name.equals(BROKER));
        return topics;
    }

    String settings(String broker) throws Exception {
        return topics(broker) + accounts(broker).values().stream().map(Account::encoded).collect(Collectors.joining());
    }

    /** Waits until the slaves that are in sync have the master's topics and users, so that a failover keeps them. */
    void awaitSlaves(String master) throws Exception {
        for (long deadline = System.nanoTime() + 90_000_000_000L; REPLICATED; Thread.sleep(1000)) {
            String failure = "they differ";
            try {
                String wanted = settings(master);
                boolean copied = true;
                for (String slave : inSync().values()) {
                    copied &= settings(slave).equals(wanted);
                }
                if (copied) {
                    return;
                }
            } catch (Exception e) { // a lost slave soon leaves the set
                failure = e.getMessage();
            }
            require(System.nanoTime() < deadline, "the master has the change, but a slave does not: " + failure);
        }
    }

    void createTopic() throws Exception {
        String master = master();
        require(!name.startsWith(CLUSTER) && !name.equals(BROKER), "RocketMQ reserves the name " + name);
        require(!topics(master).containsKey(name), "topic " + name + " already exists");
        int queues = Integer.parseInt(parameters.get("queues"));
        admin.createAndUpdateTopicConfig(master, new TopicConfig(name, queues, queues));
        awaitSlaves(master);
        out.println("Created topic " + name + ".");
    }

    void deleteTopic() throws Exception {
        String master = master();
        require(topics(master).containsKey(name), "topic " + name + " does not exist, or is internal");
        admin.deleteTopicInBroker(Set.of(master), name);
        awaitSlaves(master);
        if (REPLICATED) { // a slave copies the deletion, but keeps the queues
            admin.deleteTopicInBroker(Set.copyOf(inSync().values()), name);
        }
        for (int i = 0; i < REPLICAS; i++) {
            try {
                admin.deleteTopicInNameServer(Set.of(address(i, "CLIENT")), name);
            } catch (org.apache.rocketmq.remoting.exception.RemotingException e) {
                out.println("cannot delete the route from member " + i + ": " + e.getMessage());
            }
        }
        out.println("Deleted topic " + name + ".");
    }

    void users() throws Exception {
        out.println("app superuser");
        accounts(master()).forEach((name, account) -> out.println(name + (account.acl() == null ? "" : account.acl().getPolicies().stream()
            .flatMap(policy -> policy.getEntries().stream())
            .map(e -> " " + e.getDecision() + ":" + String.join("+", e.getActions()) + ":" + e.getResource()).collect(Collectors.joining()))));
    }

    void createUser() throws Exception {
        String master = master(), prefix = parameters.get("prefix").replace("*", "") + "*";
        require(!MANAGED.contains(name), "the pack manages the user " + name);
        require(!accounts(master).containsKey(name), "user " + name + " already exists; delete it first");
        byte[] random = new byte[16];
        new SecureRandom().nextBytes(random);
        String password = HexFormat.of().formatHex(random);
        List<String> actions = Map.of("read", List.of("Sub"), "write", List.of("Pub"), "read-write", List.of("Pub", "Sub")).get(parameters.get("access"));
        create(master, new Account(UserInfo.of(name, password, "Normal"), AclInfo.of("User:" + name, List.of("Topic:" + prefix, "Group:" + prefix), actions, null, "Allow")));
        awaitSlaves(master);
        out.println(password);
    }

    void deleteUser() throws Exception {
        String master = master();
        require(!MANAGED.contains(name), "the pack manages the user " + name);
        Account account = accounts(master).get(name);
        require(account != null, "user " + name + " does not exist");
        delete(master, account);
        awaitSlaves(master);
        out.println("Deleted user " + name + ".");
    }
}
