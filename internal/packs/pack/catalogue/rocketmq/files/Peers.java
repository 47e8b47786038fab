import com.alibaba.fastjson2.JSON;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.remoting.protocol.body.AclInfo;
import org.apache.rocketmq.remoting.protocol.body.UserInfo;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** An administrator's client of the installation's members. */
class Peers extends Config {
    /** Each member sets these users from its secrets. */
    static final Set<String> MANAGED = Set.of("admin", "app");

    final DefaultMQAdminExt admin;

    Peers(DefaultMQAdminExt admin) {
        this.admin = admin;
    }

    static Peers connect() throws Exception {
        var admin = new DefaultMQAdminExt(new AclClientRPCHook(new SessionCredentials("admin", secret("admin-password"))), 5000);
        admin.setNamesrvAddr(addresses("CLIENT"));
        admin.start();
        return new Peers(admin);
    }

    /** Stops asking the other members' name servers, because a request to one that is down would fail. */
    void useOwnNameServer() {
        MQClientManager.getInstance().getOrCreateMQClientInstance(admin).getMQClientAPIImpl().updateNameServerAddressList(address(INDEX, "CLIENT"));
    }

    /** Returns the addresses of the running brokers by ID. The master's ID is 0. */
    Map<Long, String> brokers() throws Exception {
        var broker = admin.examineBrokerClusterInfo().getBrokerAddrTable().get(BROKER);
        return broker == null ? Map.of() : broker.getBrokerAddrs();
    }

    String master() throws Exception {
        String master = brokers().get(0L);
        if (master == null) {
            throw new IllegalStateException("no member is the master");
        }
        return master;
    }

    /** Returns the addresses of the brokers that have every acknowledged message, by their permanent IDs. */
    Map<Long, String> inSync() throws Exception {
        Exception failure = null;
        for (int i = 0; i < REPLICAS; i++) {
            try {
                Map<Long, String> members = new TreeMap<>();
                admin.getInSyncStateData(address((INDEX + i) % REPLICAS, "CONTROLLER"), List.of(BROKER)).getReplicasInfoTable().values()
                    .forEach(info -> info.getInSyncReplicas().forEach(r -> members.put(r.getBrokerId(), r.getBrokerAddress())));
                return members;
            } catch (Exception e) {
                failure = e;
            }
        }
        throw failure;
    }

    /** A user and its permissions, which may be null. */
    record Account(UserInfo user, AclInfo acl) {
        String encoded() {
            return JSON.toJSONString(user) + JSON.toJSONString(acl);
        }
    }

    /** Returns a broker's users, except the managed ones. */
    Map<String, Account> accounts(String broker) throws Exception {
        Map<String, AclInfo> acls = new TreeMap<>();
        Objects.requireNonNullElse(admin.listAcl(broker, null, null), List.<AclInfo>of()).forEach(acl -> acls.put(acl.getSubject(), acl));
        Map<String, Account> accounts = new TreeMap<>();
        admin.listUser(broker, null).forEach(user -> accounts.put(user.getUsername(), new Account(user, acls.get("User:" + user.getUsername()))));
        accounts.keySet().removeAll(MANAGED);
        return accounts;
    }

    void create(String broker, Account account) throws Exception {
        admin.createUser(broker, account.user());
        if (account.acl() != null) {
            admin.createAcl(broker, account.acl());
        }
    }

    void delete(String broker, Account account) throws Exception {
        if (account.acl() != null) {
            admin.deleteAcl(broker, account.acl().getSubject(), null);
        }
        admin.deleteUser(broker, account.user().getUsername());
    }

    /** Copies the master's users to a slave. RocketMQ replicates topics and groups, but not users. */
    void copyAccounts(String master, String slave) throws Exception {
        Map<String, Account> missing = accounts(master);
        for (var entry : accounts(slave).entrySet()) {
            Account wanted = missing.get(entry.getKey());
            if (wanted != null && wanted.encoded().equals(entry.getValue().encoded())) {
                missing.remove(entry.getKey());
            } else {
                delete(slave, entry.getValue());
            }
        }
        for (Account account : missing.values()) {
            create(slave, account);
        }
    }
}
