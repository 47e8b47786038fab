import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/** Sends two messages to RocketMQ, and reads them. The arguments are a name server and a file with the secret key of the user app. */
public class Greetings {
    public static void main(String[] args) throws Exception {
        var login = new AclClientRPCHook(new SessionCredentials("app", Files.readString(Path.of(args[1]))));
        var producer = new DefaultMQProducer("greetings-writer", login);
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(20_000);
        var consumer = new DefaultLitePullConsumer("greetings-reader", login);
        consumer.setNamesrvAddr(args[0]);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe("greetings", "*");
        try {
            producer.start();
            for (String text : List.of("hello", "world")) {
                // Only SEND_OK is an acknowledgement.
                System.out.println(producer.send(new Message("greetings", text.getBytes()), 20_000).getSendStatus());
            }
            consumer.start();
            consumer.poll(60_000).forEach(message -> System.out.println(new String(message.getBody())));
            consumer.commit();
        } finally {
            consumer.shutdown();
            producer.shutdown();
        }
    }
}
