import org.apache.rocketmq.store.CommitLog;
import org.apache.rocketmq.store.MappedFileQueue;
import org.apache.rocketmq.store.MessageStore;
import org.apache.rocketmq.store.logfile.MappedFile;

/**
 * Erases the messages that a former master discards. RocketMQ only moves its write position, so a restart would recover
 * them in place of acknowledged ones: https://github.com/apache/rocketmq/issues/10666.
 */
class CommitLogFiles extends MappedFileQueue {
    /** Set after the recovery, during which each file counts as written to its end. */
    volatile boolean recovered;

    /** Replaces the files of a store that has not been loaded. RocketMQ has no hook for that. */
    CommitLogFiles(MessageStore store) throws ReflectiveOperationException {
        super(store.getMessageStoreConfig().getStorePathCommitLog(), store.getMessageStoreConfig().getMappedFileSizeCommitLog(), store.getAllocateMappedFileService(),
            store.getMessageStoreConfig().isEnableRunningFlagsInFlush() ? store.getRunningFlags() : null, store.getMessageStoreConfig().isWriteWithoutMmap());
        var field = CommitLog.class.getDeclaredField("mappedFileQueue");
        field.setAccessible(true);
        field.set(store.getCommitLog(), this);
    }

    @Override
    public void truncateDirtyFiles(long offset) {
        MappedFile file = recovered ? findMappedFileByOffset(offset) : null;
        int end = file == null ? 0 : file.getWrotePosition();
        super.truncateDirtyFiles(offset);
        if (file != null) {
            var bytes = file.getMappedByteBuffer();
            for (int i = file.getWrotePosition(); i < end; i++) {
                bytes.put(i, (byte) 0);
            }
            bytes.force();
        }
    }
}
