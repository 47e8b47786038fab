import java.io.PrintStream;
import java.util.Set;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

@SuppressWarnings("deprecation") // the pull consumer reads a topic once, without a group's offsets
public class RocketRelay extends Relay<DefaultMQProducer> {
    public static void main(String[] args) throws Exception {
        System.setProperty("tls.enable", "true");
        System.setProperty("tls.test.mode.enable", "false");
        System.setProperty("tls.client.authServer", "true");
        System.setProperty("tls.client.trustCertPath", "ca.pem");
        new RocketRelay().serve();
    }

    @Override
    void handle(Request r, PrintStream out) throws Exception {
        var login = new AclClientRPCHook(new SessionCredentials(r.user(), r.password()));
        switch (r.command()) {
            case "read" -> read(r, new DefaultMQPullConsumer(r.topic(), login), out);
            case "consume" -> consume(r, new DefaultLitePullConsumer(r.topic(), login), out);
            default -> deleteRoute(r, new DefaultMQAdminExt(login));
        }
    }

    @Override
    DefaultMQProducer connect(Request r) throws Exception {
        var producer = new DefaultMQProducer(r.topic(), new AclClientRPCHook(new SessionCredentials(r.user(), r.password())));
        producer.setNamesrvAddr(r.server());
        producer.setSendMsgTimeout(10_000);
        producer.setMqClientApiTimeout(10_000);
        producer.start();
        return producer;
    }

    @Override
    void send(DefaultMQProducer producer, Request r) throws Exception {
        SendStatus status = producer.send(new Message(r.topic(), r.number().getBytes())).getSendStatus();
        if (status != SendStatus.SEND_OK) {
            throw new IllegalStateException(status.toString());
        }
    }

    @Override
    void close(DefaultMQProducer producer) {
        producer.shutdown();
    }

    static void read(Request r, DefaultMQPullConsumer consumer, PrintStream out) throws Exception {
        consumer.setNamesrvAddr(r.server());
        try {
            consumer.start();
            for (var queue : consumer.fetchSubscribeMessageQueues(r.topic())) {
                for (var result = consumer.pull(queue, "*", 0, 32); result.getPullStatus() == PullStatus.FOUND; result = consumer.pull(queue, "*", result.getNextBeginOffset(), 32)) {
                    result.getMsgFoundList().forEach(message -> out.println(new String(message.getBody())));
                }
            }
        } finally {
            consumer.shutdown();
        }
    }

    /** Prints the next messages for the group that has the topic's name. */
    static void consume(Request r, DefaultLitePullConsumer consumer, PrintStream out) throws Exception {
        consumer.setNamesrvAddr(r.server());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAutoCommit(false);
        consumer.subscribe(r.topic(), "*");
        try {
            consumer.start();
            consumer.poll(60_000).forEach(message -> out.println(new String(message.getBody())));
            consumer.commit();
        } finally {
            consumer.shutdown();
        }
    }

    static void deleteRoute(Request r, DefaultMQAdminExt admin) throws Exception {
        admin.setNamesrvAddr(r.server());
        try {
            admin.start();
            admin.deleteTopicInNameServer(Set.of(r.server()), r.topic());
        } finally {
            admin.shutdown();
        }
    }
}
