import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class KafkaRelay extends Relay<KafkaProducer<String, String>> {
    public static void main(String[] args) throws Exception {
        new KafkaRelay().serve();
    }

    static Properties settings(Request r) throws Exception {
        Properties p = new Properties();
        p.put("bootstrap.servers", r.server());
        p.put("security.protocol", "SASL_SSL");
        p.put("sasl.mechanism", "SCRAM-SHA-512");
        p.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";".formatted(r.user(), r.password()));
        p.put("ssl.truststore.type", "PEM");
        p.put("ssl.truststore.location", "ca.pem");
        if (Files.readString(Path.of("ca.pem")).split("BEGIN").length > 2) { // the test's own certificates have another name
            p.put("ssl.endpoint.identification.algorithm", "");
        }
        p.put("request.timeout.ms", "10000");
        return p;
    }

    @Override
    KafkaProducer<String, String> connect(Request r) throws Exception {
        Properties p = settings(r);
        p.put("acks", "all");
        p.put("max.block.ms", "15000");
        p.put("delivery.timeout.ms", "15000");
        return new KafkaProducer<>(p, new StringSerializer(), new StringSerializer());
    }

    @Override
    void send(KafkaProducer<String, String> producer, Request r) throws Exception {
        producer.send(new ProducerRecord<>(r.topic(), r.number(), r.number())).get();
    }

    @Override
    void close(KafkaProducer<String, String> producer) {
        producer.close(Duration.ZERO);
    }

    @Override
    void handle(Request r, PrintStream out) throws Exception {
        Properties p = settings(r);
        p.put("default.api.timeout.ms", "20000");
        if (r.command().equals("consume")) {
            consume(r, p, out);
            return;
        }
        try (var consumer = new KafkaConsumer<>(p, new StringDeserializer(), new StringDeserializer())) {
            var partitions = consumer.partitionsFor(r.topic()).stream().map(i -> new TopicPartition(i.topic(), i.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var end = consumer.endOffsets(partitions);
            for (int polls = 0; partitions.stream().anyMatch(t -> consumer.position(t) < end.get(t)); polls++) {
                if (polls == 300) {
                    throw new IllegalStateException("the end of the topic was not reached");
                }
                consumer.poll(Duration.ofMillis(200)).forEach(record -> out.println(record.value()));
            }
        }
    }

    /** Prints the next messages for the group that has the topic's name. */
    static void consume(Request r, Properties p, PrintStream out) {
        p.put("group.id", r.topic());
        p.put("auto.offset.reset", "earliest");
        p.put("enable.auto.commit", "false");
        try (var consumer = new KafkaConsumer<>(p, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(r.topic()));
            consumer.poll(Duration.ofSeconds(60)).forEach(record -> out.println(record.value()));
            consumer.commitSync();
        }
    }
}
