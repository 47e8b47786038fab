import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.common.message.MessageExtBatch;
import org.apache.rocketmq.common.message.MessageExtBrokerInner;
import org.apache.rocketmq.common.sysflag.MessageSysFlag;
import org.apache.rocketmq.store.ConsumeQueue;
import org.apache.rocketmq.store.DispatchRequest;
import org.apache.rocketmq.store.MessageStore;
import org.apache.rocketmq.store.PutMessageResult;
import org.apache.rocketmq.store.PutMessageStatus;
import org.apache.rocketmq.store.QueryMessageResult;
import org.apache.rocketmq.store.plugin.AbstractPluginMessageStore;
import org.apache.rocketmq.store.plugin.MessageStorePluginContext;
import org.apache.rocketmq.store.rocksdb.MessageRocksDBStorage;
import org.apache.rocketmq.store.timer.rocksdb.TimerMessageRocksDBStore;
import org.apache.rocketmq.store.transaction.TransMessageRocksDBStore;

/** Closes the gaps through which RocketMQ's replication loses acknowledged messages. */
public class ReplicatedStore extends AbstractPluginMessageStore {
    private final CommitLogFiles files;

    public ReplicatedStore(MessageStorePluginContext context, MessageStore next) throws ReflectiveOperationException {
        super(context, next);
        files = new CommitLogFiles(next);
        next.getDispatcherList().addFirst(this::resetReusedQueue);
    }

    /**
     * Empties a queue whose offsets start again, because its topic was deleted and created. The log does not record
     * deletions, so a member that copies it later would skip the new messages as duplicates.
     */
    private void resetReusedQueue(DispatchRequest message) {
        if (message.getConsumeQueueOffset() != 0) {
            return;
        }
        int type = MessageSysFlag.getTransactionValue(message.getSysFlag());
        boolean queued = type == MessageSysFlag.TRANSACTION_NOT_TYPE || type == MessageSysFlag.TRANSACTION_COMMIT_TYPE;
        if (queued && next.getConsumeQueue(message.getTopic(), message.getQueueId()) instanceof ConsumeQueue queue
            && queue.getMaxOffsetInQueue() > 0 && message.getCommitLogOffset() >= queue.getMaxPhysicOffset()) {
            queue.destroy();
        }
    }

    @Override
    public void start() throws Exception {
        files.recovered = true;
        next.start();
    }

    /** Checks minInSyncReplicas again. RocketMQ acknowledges the messages in flight when the last slave disconnects. */
    private PutMessageResult confirm(PutMessageResult result) {
        if (result.getPutMessageStatus() == PutMessageStatus.PUT_OK && getHaService().inSyncReplicasNums(0) < getMessageStoreConfig().getMinInSyncReplicas()) {
            result.setPutMessageStatus(PutMessageStatus.FLUSH_SLAVE_TIMEOUT);
        }
        return result;
    }

    @Override
    public CompletableFuture<PutMessageResult> asyncPutMessage(MessageExtBrokerInner message) {
        return next.asyncPutMessage(message).thenApply(this::confirm);
    }

    @Override
    public CompletableFuture<PutMessageResult> asyncPutMessages(MessageExtBatch batch) {
        return next.asyncPutMessages(batch).thenApply(this::confirm);
    }

    @Override
    public PutMessageResult putMessage(MessageExtBrokerInner message) {
        return confirm(next.putMessage(message));
    }

    @Override
    public PutMessageResult putMessages(MessageExtBatch batch) {
        return confirm(next.putMessages(batch));
    }

    // The base class does not delegate the following methods.

    @Override
    public QueryMessageResult queryMessage(String topic, String key, int limit, long begin, long end, String indexType, String lastKey) {
        return next.queryMessage(topic, key, limit, begin, end, indexType, lastKey);
    }

    @Override
    public CompletableFuture<QueryMessageResult> queryMessageAsync(String topic, String key, int limit, long begin, long end, String indexType, String lastKey) {
        return next.queryMessageAsync(topic, key, limit, begin, end, indexType, lastKey);
    }

    @Override
    public MessageRocksDBStorage getMessageRocksDBStorage() {
        return next.getMessageRocksDBStorage();
    }

    @Override
    public TimerMessageRocksDBStore getTimerMessageRocksDBStore() {
        return next.getTimerMessageRocksDBStore();
    }

    @Override
    public void setTimerMessageRocksDBStore(TimerMessageRocksDBStore store) {
        next.setTimerMessageRocksDBStore(store);
    }

    @Override
    public TransMessageRocksDBStore getTransMessageRocksDBStore() {
        return next.getTransMessageRocksDBStore();
    }

    @Override
    public void setTransMessageRocksDBStore(TransMessageRocksDBStore store) {
        next.setTransMessageRocksDBStore(store);
    }
}
