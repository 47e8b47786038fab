import java.security.MessageDigest;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.apache.rocketmq.acl.common.AclUtils;
import org.apache.rocketmq.common.AbortProcessException;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;

/** Lets only the members change routes. A name server has no authentication of its own. */
record RouteGuard(String password) implements RPCHook {
    static final Set<Integer> PUBLIC = Set.of(RequestCode.GET_ROUTEINFO_BY_TOPIC, RequestCode.GET_BROKER_CLUSTER_INFO,
        RequestCode.GET_ALL_TOPIC_LIST_FROM_NAMESERVER, RequestCode.GET_TOPICS_BY_CLUSTER, RequestCode.GET_SYSTEM_TOPIC_LIST_FROM_NS, RequestCode.GET_KV_CONFIG);

    @Override
    public void doBeforeRequest(String address, RemotingCommand request) {
        if (PUBLIC.contains(request.getCode())) {
            return;
        }
        var fields = new TreeMap<>(request.getExtFields() == null ? Map.<String, String>of() : request.getExtFields());
        String signature = String.valueOf(fields.remove("Signature"));
        if (!MessageDigest.isEqual(signature.getBytes(), AclUtils.calSignature(AclUtils.combineRequestContent(request, fields), password).getBytes())) {
            throw new AbortProcessException(ResponseCode.NO_PERMISSION, "only the user admin can change the name server");
        }
    }

    @Override
    public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {}
}
