import java.io.IOException;
import java.io.PrintStream;
import java.io.RandomAccessFile;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Map;
import java.util.stream.Collectors;

/** Runs the requests of action.sh, one at a time. A JVM for each action would take seconds, and a part of the member's memory. */
class ActionServer {
    interface Handler {
        void run(String action, Map<String, String> parameters, PrintStream out) throws Exception;
    }

    static void start(Handler handler) throws IOException {
        var requests = new RandomAccessFile("/secrets/actions", "rw"); // a FIFO never ends while it has a writer
        new Thread(() -> {
            while (true) {
                try {
                    String[] request = requests.readLine().split(" ");
                    serve(handler, request[0], Path.of(request[1]));
                } catch (IOException e) {
                    System.err.println("cannot answer an action: " + e);
                }
            }
        }, "actions").start();
    }

    static void serve(Handler handler, String action, Path dir) throws IOException {
        try (var out = new PrintStream(dir.resolve("output").toFile(), StandardCharsets.UTF_8)) {
            var pairs = Arrays.stream(Files.readString(dir.resolve("parameters")).split("\0")).filter(pair -> !pair.isEmpty()).map(pair -> pair.split("=", 2));
            handler.run(action, pairs.collect(Collectors.toMap(pair -> pair[0].toLowerCase(), pair -> pair[1])), out);
        } catch (Exception e) {
            Throwable cause = e.getCause() == null ? e : e.getCause();
            Files.writeString(dir.resolve("error"), (cause.getMessage() == null ? cause : cause.getMessage()) + "\n");
        }
        Files.createFile(dir.resolve("done"));
    }
}
