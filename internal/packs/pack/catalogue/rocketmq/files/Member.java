import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import org.apache.rocketmq.auth.authentication.enums.UserType;
import org.apache.rocketmq.auth.authentication.model.User;
import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.controller.ControllerManager;
import org.apache.rocketmq.controller.impl.DLedgerController;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.namesrv.NamesrvStartup;
import org.apache.rocketmq.remoting.protocol.EpochEntry;
import org.apache.rocketmq.store.ha.autoswitch.EpochFileCache;

/** Runs a name server, a broker and, with several members, a controller in one process. */
public class Member {
    /** Exists once the volume has been in sync. */
    static final Path COMPLETE = Path.of("/data/complete");

    final Peers peers = Peers.connect();
    NamesrvController nameServer;
    BrokerController broker;
    String password, certificate;

    Member() throws Exception {}

    public static void main(String[] args) {
        try {
            Monitor.serve();
            new Member().run();
        } catch (IllegalArgumentException e) {
            System.err.println(e.getMessage());
        } catch (Throwable e) {
            e.printStackTrace();
        }
        System.exit(1); // RocketMQ's threads would keep the process alive
    }

    void run() throws Exception {
        String config = Config.broker();
        applyCertificate();
        while (new InetSocketAddress(Config.host(Config.INDEX), 0).isUnresolved()) { // the broker resolves its name only once
            Monitor.state = "cannot resolve " + Config.host(Config.INDEX);
            Thread.sleep(1000);
        }
        // An empty controller must not vote while the others may have a log. In a restore, none has.
        if (!store("restoring")) {
            awaitData();
        }
        startNameServer();
        awaitData();
        if (Config.REPLICATED && Files.exists(COMPLETE) && store("restored")) {
            // Slaves copy only messages that belong to an epoch, and the new controllers count from 1.
            new EpochFileCache(Config.STORE + "/epochFileCheckpoint").initCacheFromEntries(List.of(new EpochEntry(0, 0)));
        }
        store("adopted");
        Monitor.state = "starting";
        broker = BrokerStartup.createBrokerController(new String[] {"-c", config});
        if (Files.exists(COMPLETE)) {
            broker.getBrokerConfig().setBrokerElectionPriority(Election.COMPLETE);
        }
        setPassword("admin", Config.secret("admin-password"));
        applyPassword();
        BrokerStartup.start(broker);
        peers.useOwnNameServer();
        ActionServer.start((action, parameters, out) -> new Actions(peers, parameters, out).run(action));
        follow();
    }

    static boolean exec(String... command) throws IOException, InterruptedException {
        return new ProcessBuilder(command).inheritIO().start().waitFor() == 0;
    }

    static boolean store(String command) throws IOException, InterruptedException {
        return exec("sh", "/local/store.sh", command);
    }

    /** Waits until this member has the data, may create it, or can copy it. */
    void awaitData() throws IOException, InterruptedException {
        Monitor.state = "the volume is empty; waiting for a master to copy from";
        while (!Files.exists(COMPLETE) && !(Config.INDEX > 0 && store("restoring") ? hasOtherMaster() : store("may-create") || hasOtherMaster())) {
            Thread.sleep(2000);
        }
    }

    boolean hasOtherMaster() {
        try {
            return Config.REPLICATED && !peers.master().equals(Config.SELF);
        } catch (Exception e) {
            return false;
        }
    }

    void startNameServer() throws Exception {
        NamesrvStartup.parseCommandlineAndConfigFile(new String[] {"-c", Config.nameServer()});
        nameServer = NamesrvStartup.createNamesrvController();
        if (!nameServer.initialize()) {
            throw new IllegalStateException("cannot initialize the name server");
        }
        nameServer.getRemotingServer().registerRPCHook(new RouteGuard(Config.secret("admin-password")));
        nameServer.start();
        if (Config.REPLICATED) {
            startController();
        }
    }

    void startController() throws Exception {
        ControllerManager manager = NamesrvStartup.createControllerManager();
        if (!manager.initialize()) {
            throw new IllegalStateException("cannot initialize the controller");
        }
        var controller = (DLedgerController) manager.getController();
        controller.setElectPolicy(new Election(manager.getHeartbeatManager()));
        // The controller has no snapshots, so its log must not expire.
        controller.getMemberState().dLedgerConfig.setFileReservedHours(Integer.MAX_VALUE);
        controller.getMemberState().dLedgerConfig.setEnableDiskForceClean(false);

        // Four of its threads poll every millisecond, even when idle. They inherit this thread's timer slack.
        Path slack = Path.of("/proc", Path.of("/proc/thread-self").toRealPath().getFileName().toString(), "timerslack_ns");
        Files.writeString(slack, "50000000");
        manager.start();
        Files.writeString(slack, "0");
    }

    void setPassword(String name, String value) {
        var users = broker.getAuthenticationMetadataManager();
        User user = User.of(name, value, UserType.SUPER);
        (users.getUser(name).join() == null ? users.createUser(user) : users.updateUser(user)).join();
    }

    void applyPassword() throws IOException {
        String wanted = Config.secret("password");
        if (!wanted.equals(password)) {
            if (wanted.isBlank()) {
                throw new IllegalArgumentException("the password is empty; use berth pack upgrade NAME -secret password=@FILE");
            }
            setPassword("app", wanted);
            Files.writeString(Path.of("/secrets/applied"), password = wanted);
        }
    }

    /** Converts the certificate's key to PKCS #8. RocketMQ reloads the file when it changes. */
    void applyCertificate() throws IOException, InterruptedException {
        String wanted = Config.secret("server.pem");
        if (!wanted.equals(certificate)) {
            certificate = wanted;
            if (!exec("sh", "-c", "{ sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' $0 && openssl pkey -in $0; } >$1.new && mv $1.new $1", "/secrets/server.pem", "/secrets/clients.pem")) {
                throw new IllegalArgumentException("the variable in tls_certificate has no valid key");
            }
        }
    }

    /** Reports whether the broker has caught up, and this member's name server has routes to it and to a master. */
    boolean inSync() throws Exception {
        var routes = nameServer.getRouteInfoManager().getAllClusterInfo().getBrokerAddrTable().get(Config.BROKER);
        return routes != null && routes.getBrokerAddrs().containsKey(0L) && routes.getBrokerAddrs().containsValue(Config.SELF)
            && (!Config.REPLICATED || peers.inSync().containsKey(Objects.requireNonNullElse(broker.getReplicasManager().getBrokerControllerId(), -1L)));
    }

    /** Keeps the secrets and users current, and reports the role once the member is in sync. A rolling upgrade waits for that. */
    void follow() throws InterruptedException {
        var replicas = broker.getReplicasManager();
        boolean joined = false;
        for (String failure = "";; Thread.sleep(2000)) {
            boolean master = !Config.REPLICATED || replicas.isMasterState();
            try {
                applyPassword();
                applyCertificate();
                if (!master && !replicas.getMasterAddress().isEmpty()) {
                    peers.copyAccounts(replicas.getMasterAddress(), Config.SELF);
                }
                if (!joined && inSync()) {
                    broker.getSlaveSynchronize().syncAll(); // a slave's topics, groups and offsets
                    Files.write(COMPLETE, new byte[0]);
                    joined = exec("sync", "-f", "/data");
                    broker.getBrokerConfig().setBrokerElectionPriority(Election.COMPLETE);
                }
            } catch (Exception e) {
                if (!failure.equals(e.toString())) {
                    System.err.println("cannot apply the secrets or follow the master: " + (failure = e.toString()));
                }
            }
            Monitor.full = joined && !broker.getMessageStore().getRunningFlags().isWriteable();
            Monitor.state = !joined ? "catching up" : master ? "master" : "slave";
        }
    }
}
