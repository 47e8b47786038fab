import java.util.Comparator;
import java.util.Set;
import org.apache.rocketmq.controller.BrokerHeartbeatManager;
import org.apache.rocketmq.controller.elect.ElectPolicy;
import org.apache.rocketmq.controller.elect.impl.DefaultElectPolicy;
import org.apache.rocketmq.controller.impl.heartbeat.BrokerLiveInfo;

/**
 * Chooses a master. RocketMQ's set of brokers that are in sync often has only the master, as after a stop, and the loss of that
 * volume would be final. An acknowledged message is on two of three members, so the longer log of any two has them all.
 */
record Election(BrokerHeartbeatManager heartbeats) implements ElectPolicy {
    /** The election priority of a broker that is not still copying to an empty volume. */
    static final int COMPLETE = 1;

    @Override
    public Long elect(String cluster, String name, Set<Long> inSync, Set<Long> all, Long oldMaster, Long preferred) {
        Long clean = new DefaultElectPolicy(heartbeats::isBrokerActive, heartbeats::getBrokerLiveInfo).elect(cluster, name, inSync, null, oldMaster, preferred);
        if (clean != null || preferred != null) {
            return clean;
        }
        // The default policy's comparison overflows if two logs are 2 GiB apart.
        var complete = all.stream().filter(id -> heartbeats.isBrokerActive(cluster, name, id)).map(id -> heartbeats.getBrokerLiveInfo(cluster, name, id))
            .filter(broker -> broker != null && broker.getElectionPriority() == COMPLETE)
            .sorted(Comparator.comparingInt(BrokerLiveInfo::getEpoch).thenComparingLong(BrokerLiveInfo::getMaxOffset).reversed()).toList();
        return complete.size() < 2 ? null : complete.get(0).getBrokerId();
    }
}
