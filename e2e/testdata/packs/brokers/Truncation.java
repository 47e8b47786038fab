import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.UtilAll;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExtBrokerInner;
import org.apache.rocketmq.store.DefaultMessageStore;
import org.apache.rocketmq.store.MessageStore;
import org.apache.rocketmq.store.config.MessageStoreConfig;
import org.apache.rocketmq.store.plugin.MessageStorePluginContext;
import org.apache.rocketmq.store.queue.ConsumeQueueStore;
import org.apache.rocketmq.store.stats.BrokerStatsManager;

/** Prints the messages that a store with the pack's plugin has after a truncation and a restart, and after the reuse of a topic. */
public class Truncation {
    public static void main(String[] args) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, e) -> { // the store's threads would keep the process alive
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        String dir = Files.createTempDirectory("store").toString();
        MessageStore store = start(dir);
        store.truncateFiles(put(store, "a", "b", "c"));
        store.shutdown();
        store = start(dir);
        put(store, "d");
        String truncated = read(store);
        ((ConsumeQueueStore) store.getQueueStore()).removeTopicQueueTable("records", 0); // the offsets start again, as on a master that has deleted the topic
        put(store, "e", "f", "g");
        System.out.println("truncated=" + truncated + " reused=" + read(store));
        Runtime.getRuntime().halt(0);
    }

    static String read(MessageStore store) {
        return store.getMessage("test", "records", 0, 0, 32, null).getMessageBufferList().stream()
            .map(bytes -> new String(MessageDecoder.decode(bytes).getBody())).reduce("", String::concat);
    }

    /** Returns the size of a message, once all are in the queue. */
    static long put(MessageStore store, String... bodies) throws InterruptedException {
        long size = 0;
        for (String body : bodies) {
            var message = new MessageExtBrokerInner();
            message.setTopic("records");
            message.setWaitStoreMsgOK(false);
            message.setBody(body.getBytes());
            message.setBodyCRC(UtilAll.crc32(message.getBody()));
            message.setBornHost(new InetSocketAddress("127.0.0.1", 1));
            message.setStoreHost(message.getBornHost());
            size = store.putMessage(message).getAppendMessageResult().getWroteBytes();
        }
        for (int i = 0; i < 600 && store.dispatchBehindBytes() > 0; i++) {
            Thread.sleep(100);
        }
        return size;
    }

    static MessageStore start(String dir) throws Exception {
        var config = new MessageStoreConfig();
        config.setStorePathRootDir(dir);
        config.setMappedFileSizeCommitLog(1 << 20);
        config.setHaListenPort(0);
        var stats = new BrokerStatsManager("test", false);
        var broker = new BrokerConfig();
        MessageStore store = new ReplicatedStore(new MessageStorePluginContext(config, stats, null, broker, null),
            new DefaultMessageStore(config, stats, (topic, queue, offset, tags, time, filter, properties) -> {}, broker, new ConcurrentHashMap<>()));
        if (!store.load()) {
            throw new IllegalStateException("cannot load the store");
        }
        store.start();
        return store;
    }
}
